//! The built-in search configurations: small clusters, each designed to exercise one kind of
//! failure.
//!
//! Anything not listed in the bounds is unbounded: every message may be lost, delayed, duplicated
//! or reordered, and a timeout may expire at any moment, up to the bound on campaigns. However, a
//! message from an earlier term than its receiver's is delivered only if the configuration sets
//! `noise` (for requests) or `late_answers` (for replies).
//!
//! To keep the number of states small, the search makes these simplifications:
//! - Some rules depend on how long ago a node was in contact with a leader or a majority. The
//!   search assumes "recently" or "long ago", whichever permits the next event. In
//!   `orders-leases*`, the nodes instead share a clock with up to three values, and keep their
//!   settings across restarts.
//! - All pre-votes of a node have the same attempt number, so a reply to an earlier pre-vote is
//!   counted. A real node would ignore that reply, but the properties must hold either way.
//! - A reply is dropped if its receiver has changed its term or role since the request, except in
//!   `orders-late-answers*`. Vote refusals and requests from earlier terms are dropped, except in
//!   configurations that set `noise`, such as `orders-pre-vote` and `orders-succession`.
//! - A write is durable immediately, except on slow nodes (see below) and in configurations that
//!   set `slow_disk`. A write that is interrupted by a crash takes effect fully or not at all.
//! - Except on slow nodes, a committed entry is applied immediately.
//! - `orders-sessions` has one client with one request.
//! - States that differ only by a permutation of the node IDs count as equal.
//! - States that differ only in a node's `JoinProgress` also count as equal, so only one of them is
//!   explored. That field decides whether a node that joined the cluster reports its own removal.
//!
//! The configurations in the `shipped` module run nodes as in production: with data directory
//! identities, snapshot files, and (except in `orders-slow-follower`) entries that are read back
//! from disk. A fixed script leads to the state from which the search starts. In some of these
//! configurations, only one or two nodes take steps after that. The `interrupted` module uses the
//! same kind of node to test membership changes.
//!
//! On a *slow* node, other events can happen while background work is in progress. That work is
//! writing, applying, saving a snapshot, and reading or storing the data that a follower needs to
//! catch up.
//!
//! States are compared by a 128-bit hash. Besides `JoinProgress`, that hash omits one more detail:
//! if a leader has queued three or more reads of its on-disk log, it ignores part of their order.

mod interrupted;
mod shipped;
mod small;

use biglock::raft::{Change, NodeId};
use biglock_verify_report::report::Size;

use super::First::{Noop, Session, Without};
use super::canonical_name::FIRST_NODE;
use super::setup::Setup;
use super::{Bounds, First, Order};

/// All configurations, in the order in which the results list them.
pub fn all() -> impl Iterator<Item = &'static Order> {
    let shipped = setups().map(|setup| &setup.order);
    ORDERS.iter().chain(small::SMALL.iter()).chain(shipped)
}

fn setups() -> impl Iterator<Item = &'static Setup> {
    shipped::SETUPS.iter().chain(interrupted::SETUPS.iter())
}

impl Order {
    /// Returns the extra settings (`Setup`) of a search that runs its nodes as in production, or
    /// `None` for any other search.
    pub(super) fn setup(&self) -> Option<&'static Setup> {
        let mut all = setups().chain([&shipped::NEIGHBOUR]);
        all.find(|setup| setup.order.name == self.name)
    }
}

/// Bounds that allow `terms` terms, with all event limits at zero.
const fn terms(terms: u8) -> Bounds {
    Bounds {
        terms,
        ..Order::of(0).bounds
    }
}

/// Generates a builder-style setter on [`Bounds`] for each listed field.
macro_rules! setters {
    ($($field:ident)*) => {
        impl Bounds {
            $(const fn $field(self, $field: u8) -> Bounds {
                Bounds { $field, ..self }
            })*
        }
    };
}

setters! {
    campaigns crashes give_ups wrong_reports proposals beats snapshots changes
    transfers reads retries calls
}

/// An initial log that holds only the first leader's no-op.
const ONE: &[First] = &[Noop(1)];

/// An initial log with the first leader's no-op and an entry that opens a client session.
const OPEN: &[First] = &[Noop(1), Session(1)];

const CONFLICT: &str = "a snapshot is installed over a conflicting log";

const fn node(nth: u64) -> NodeId {
    NodeId(FIRST_NODE + nth)
}

// Lists of rule IDs (see `Order::rules`) that several search configurations share.
const ELECTIONS: &[&str] = &[
    "figure-3-election",
    "figure-3-completeness",
    "section-5-1",
    "section-5-2",
    "section-5-4-1",
];
const REPLICATION: &[&str] = &[
    "figure-3-append-only",
    "figure-3-matching",
    "figure-3-completeness",
    "figure-3-machine",
    "section-5-3",
];
const DURABLE_REPLICATION: &[&str] = &[
    "figure-3-append-only",
    "figure-3-matching",
    "figure-3-completeness",
    "figure-3-machine",
    "figure-2-durable",
    "section-5-3",
];
const LATE_ANSWERS: &[&str] = &["figure-3-election", "figure-3-completeness", "section-5-1"];

const SNAPSHOTS: Order = Order {
    name: "orders-snapshots",
    property: "a snapshot replaces any log, and a crash loses nothing",
    rules: &["figure-3-matching", "figure-3-machine", "section-7"],
    size: Size::Larger,
    bounds: terms(2).campaigns(2).beats(1).crashes(1).snapshots(1),
    goals: &[
        "a snapshot is taken",
        "a snapshot is installed",
        "a snapshot is installed over a conflicting log",
        "a crash",
    ],
    ..Order::of(3)
};

const REPLICATION_WITH_CRASHES: Order = Order {
    name: "orders-replication-crashes",
    property: "diverged logs become equal again, with nodes that crash and restart",
    rules: DURABLE_REPLICATION,
    size: Size::Larger,
    bounds: terms(2).campaigns(2).proposals(1).crashes(2),
    goals: &[
        "a crash",
        "a leader crashes with an uncommitted tail",
        "an entry is committed",
        "an uncommitted entry is truncated",
    ],
    ..Order::of(3)
};

static ORDERS: &[Order] = &[
    Order {
        name: "orders-elections-of-2",
        property: "each term has one leader and each node gives one vote, with slow disks and crashes during writes",
        rules: &["figure-3-election", "figure-2-durable", "section-5-2"],
        size: Size::Larger,
        bounds: terms(3).campaigns(3).crashes(2),
        slow_disk: true,
        slow_count: true,
        noise: true,
        goals: &[
            "a leader of a later term",
            "a split vote",
            "a vote is refused",
            "a node crashes between a write and its report",
        ],
        ..Order::of(2)
    },
    Order {
        name: "orders-elections-of-3",
        property: "each term has one leader, whose log has every committed entry, with old requests and refusals arriving at any time",
        rules: ELECTIONS,
        size: Size::Larger,
        bounds: terms(3).campaigns(3).crashes(1),
        noise: true,
        goals: &[
            "a leader of a later term",
            "a split vote",
            "a vote is refused",
            "a leader crashes with an uncommitted tail",
            "a leader is elected after a commit",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-pre-vote",
        property: "with pre-votes and check-quorum, each term has one leader, a leader that steps down keeps its vote, and no node is locked out for ever",
        rules: &["figure-3-election", "pre-vote"],
        size: Size::Larger,
        bounds: terms(2).campaigns(3).give_ups(1),
        pre_vote: true,
        check_quorum: true,
        noise: true,
        goals: &[
            "a leader of a later term",
            "a vote is refused",
            "a pre-vote is refused",
            "a leader gives up",
            "a leader that gave up is asked for its vote in that term",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-ended-leader",
        property: "a follower that learns at any moment that its leader has ended breaks no rule, also if that is wrong",
        rules: &["pre-vote"],
        bounds: terms(2).campaigns(2).wrong_reports(2),
        pre_vote: true,
        check_quorum: true,
        goals: &[
            "a leader is taken for ended",
            "a leader of a later term",
            "a leader is deposed",
            "a pre-vote is refused",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-replication",
        property: "diverged logs become equal again, and all nodes commit the same entries",
        rules: REPLICATION,
        size: Size::Larger,
        bounds: terms(2).campaigns(2).proposals(1).beats(1),
        goals: &[
            "a command is proposed",
            "an entry is committed",
            "an uncommitted entry is truncated",
            "a leader is deposed with an uncommitted tail",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-figure-8",
        property: "an entry of an earlier term is not committed just because a majority has it",
        rules: &[
            "figure-3-append-only",
            "figure-3-completeness",
            "section-5-4-2",
        ],
        size: Size::Larger,
        bounds: terms(4).campaigns(4),
        one_entry: true,
        goals: &[
            "an uncommitted entry is truncated",
            "an entry that a majority had is truncated",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-snapshots-files",
        property: "a snapshot in a file replaces any log, and a crash loses nothing",
        snapshot_files: true,
        ..SNAPSHOTS
    },
    SNAPSHOTS,
    Order {
        name: "orders-membership",
        property: "two leaders that each remove a node from the same four never have disjoint majorities",
        rules: &["figure-3-completeness", "section-6"],
        bounds: terms(3).campaigns(2).changes(1),
        // Only the first node has the log entry that removes the fourth node from the cluster.
        start: &[&[Noop(1), Without(1, 3)], ONE, ONE, ONE],
        committed: 1,
        changes: || vec![Change::Remove(node(0))],
        goals: &[
            "the members change",
            "a change of the members is rolled back",
            "a member is gone",
            "two nodes have different uncommitted changes of the members",
        ],
        ..Order::of(4)
    },
    Order {
        name: "orders-removal-by-snapshot",
        property: "a node that learns of a removal from a snapshot does not count the vote of the removed node",
        rules: &["section-6", "section-7"],
        bounds: terms(3).campaigns(2).snapshots(1),
        // The first two nodes have the log entry that removes the fourth node from the cluster. The
        // third and fourth nodes have not received the entry.
        start: &[
            &[Noop(1), Without(1, 3)],
            &[Noop(1), Without(1, 3)],
            ONE,
            ONE,
        ],
        committed: 1,
        goals: &[
            "a snapshot is taken",
            "a snapshot is installed",
            "a node campaigns with the members of its snapshot",
        ],
        ..Order::of(4)
    },
    Order {
        name: "orders-uncommitted-changes",
        property: "a node uses the members that its snapshot and log give, also if a snapshot replaces an uncommitted change",
        rules: &["section-6", "section-7"],
        bounds: terms(2).campaigns(1).beats(1).snapshots(1),
        // Only the first node has entry 3, which removes the second node from the cluster. If the
        // first node is elected, it can commit the removal. Any other leader can take a snapshot
        // that ends before entry 3, and that snapshot then replaces the first node's longer log.
        start: &[&[Noop(1), Noop(1), Without(1, 1)], ONE, ONE],
        committed: 1,
        goals: &["a snapshot replaces a longer log with an uncommitted change of the members"],
        ..Order::of(3)
    },
    Order {
        name: "orders-lost-directory",
        property: "a voter that returns without its data directory elects no leader that lacks a committed entry",
        rules: &["figure-3-completeness"],
        bounds: terms(3).campaigns(3).proposals(1).beats(1),
        // Entry 2 was committed by being stored on the first and third nodes. The third node has
        // since lost its data directory, so it starts with an empty log.
        start: &[&[Noop(1), Noop(1)], ONE, &[]],
        committed: 2,
        lost_dir: Some(2),
        goals: &[
            "a leader of a later term",
            "a command is proposed",
            "an entry is committed",
            "a vote is refused",
            "a node without its data directory is asked for its vote",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-joining",
        property: "a learner catches up, becomes a voter, and the first leader is removed",
        rules: &["figure-3-machine", "section-6"],
        size: Size::Larger,
        voters: 2,
        bounds: terms(2).campaigns(2).beats(1).changes(2),
        changes: || {
            let (id, address) = (node(2), String::new());
            let add = Change::AddLearner { id, address };
            vec![add, Change::Promote(id), Change::Remove(node(0))]
        },
        goals: &["the members change", "a member is gone"],
        ..Order::of(3)
    },
    Order {
        name: "orders-transfer",
        property: "a transfer of the leadership loses nothing, and the leader continues if it fails",
        rules: &["figure-3-completeness", "transfer"],
        size: Size::Larger,
        bounds: terms(2).campaigns(2).proposals(1).give_ups(1).transfers(1),
        goals: &[
            "a command is proposed",
            "a transfer begins",
            "a node receives a request to campaign",
            "a leader of a later term",
            "a transfer is given up",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-reads",
        property: "a read on any node sees every entry that was committed before it began, also if the leader changes",
        rules: &["section-8-reads"],
        size: Size::Larger,
        bounds: terms(3).campaigns(2).reads(1).retries(1),
        start: &[ONE, ONE, ONE],
        committed: 1,
        read_anywhere: true,
        goals: &[
            "a stale leader is asked to read",
            "a leader is deposed during a read",
            "a read is answered",
            "a read is answered by another node",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-sessions",
        property: "a repeated request runs once, also after a snapshot",
        rules: &["section-7", "section-8-once"],
        size: Size::Larger,
        bounds: terms(2).campaigns(2).calls(2).crashes(1).snapshots(1),
        start: &[OPEN, OPEN, OPEN],
        committed: 2,
        goals: &[
            "a request is sent again",
            "a request is not run again",
            "a snapshot is taken",
            "a snapshot is installed",
            "a request is not run again after a snapshot",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-repeated-request",
        property: "a request that is repeated at a later leader runs once",
        rules: &["section-8-once"],
        bounds: terms(3).campaigns(2).calls(2),
        start: &[OPEN, OPEN],
        committed: 2,
        goals: &[
            "a request is sent again to a later leader",
            "a request is not run again",
        ],
        ..Order::of(2)
    },
    Order {
        name: "orders-late-answers",
        property: "a reply that arrives in a later term does not count, also if the node is a candidate or leader again",
        rules: LATE_ANSWERS,
        size: Size::Larger,
        bounds: terms(3).campaigns(3).proposals(1),
        late_answers: true,
        goals: &[
            "an answer of an earlier term arrives at a leader",
            "a vote of an earlier term arrives at a candidate",
            "an uncommitted entry is truncated",
        ],
        ..Order::of(3)
    },
    // A leader can send an entry, crash before writing it, and later append a different entry at
    // the same index. A late acknowledgement of the lost entry must not commit the new one.
    Order {
        name: "orders-late-answers-crashes",
        property: "a reply of an earlier term commits nothing where a crash has removed the entry that it acknowledges",
        rules: LATE_ANSWERS,
        size: Size::Larger,
        bounds: terms(2).campaigns(2).crashes(1),
        slow_disk: true,
        late_answers: true,
        goals: &[
            "an answer of an earlier term arrives at a leader",
            "a leader crashes with an uncommitted tail",
            "an entry is committed",
        ],
        ..Order::of(3)
    },
    REPLICATION_WITH_CRASHES,
    Order {
        name: "orders-replication-slow-disk",
        property: "entries count where they are durable, not where they are only in memory",
        rules: DURABLE_REPLICATION,
        size: Size::Larger,
        bounds: terms(2).campaigns(2).proposals(1),
        slow_disk: true,
        goals: &[
            "a command is proposed",
            "an entry is committed",
            "an uncommitted entry is truncated",
            "an entry is acknowledged that the leader still writes",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-membership-crashes",
        property: "two leaders that each remove a node never have disjoint majorities, also if a node crashes and restarts",
        rules: &["figure-3-completeness", "section-6"],
        size: Size::Larger,
        bounds: terms(3).campaigns(2).changes(1).crashes(1),
        start: &[&[Noop(1), Without(1, 3)], ONE, ONE, ONE],
        committed: 1,
        changes: || vec![Change::Remove(node(0))],
        goals: &[
            "a crash",
            "the members change",
            "a change of the members is rolled back",
            "a member is gone",
            "two nodes have different uncommitted changes of the members",
        ],
        ..Order::of(4)
    },
    Order {
        name: "orders-joining-by-snapshot",
        property: "a node that joins with a snapshot learns the members from it, also after a crash",
        rules: &["figure-3-machine", "section-6", "section-7"],
        size: Size::Larger,
        voters: 2,
        bounds: terms(2).campaigns(2).changes(2).snapshots(1).crashes(1),
        changes: || {
            let (id, address) = (node(2), String::new());
            vec![Change::AddLearner { id, address }, Change::Promote(id)]
        },
        goals: &[
            "the members change",
            "a snapshot is taken",
            "a snapshot is installed",
            "a crash",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-late-answers-deep",
        property: "a reply of an earlier term commits nothing in figure 8, where other entries have replaced those that it acknowledges",
        rules: LATE_ANSWERS,
        size: Size::Deep,
        bounds: terms(6).campaigns(3),
        one_entry: true,
        late_answers: true,
        // The first node led term 2 and appended entries 2 and 3. The second node received only
        // entry 2. The third node then led term 3, and appended an entry that it did not replicate.
        start: &[
            &[Noop(1), Noop(2), Noop(2)],
            &[Noop(1), Noop(2)],
            &[Noop(1), Noop(3)],
        ],
        committed: 1,
        goals: &[
            "an answer of an earlier term arrives at a leader",
            "a vote of an earlier term arrives at a candidate",
            "an uncommitted entry is truncated",
            "an entry that a majority had is truncated",
        ],
        ..Order::of(3)
    },
    Order {
        name: "orders-replication-three-terms",
        property: "diverged logs become equal again, in a third term, with a crash",
        rules: REPLICATION,
        size: Size::Larger,
        bounds: terms(3).campaigns(3).proposals(1).crashes(1),
        ..REPLICATION_WITH_CRASHES
    },
    Order {
        name: "orders-elections-of-3-deep",
        property: "each term has one leader among three nodes with slow disks, also after a crash during a write",
        rules: ELECTIONS,
        size: Size::Deep,
        bounds: terms(2).campaigns(3).crashes(1),
        slow_disk: true,
        slow_count: true,
        noise: true,
        goals: &[
            "a leader of a later term",
            "a split vote",
            "a node crashes between a write and its report",
        ],
        ..Order::of(3)
    },
];
