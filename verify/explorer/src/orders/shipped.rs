//! The search configurations whose nodes have production settings. The state space grows quickly
//! with each event, so a search can explore only a few events. A fixed script (the *opening*)
//! therefore runs the preliminary steps, such as the first election, before the search starts.

use biglock::raft::Change;

use super::{node, terms};
use crate::Order;
use crate::event::Event::{self, Beat, Campaign, Propose, Read, Snapshot, Transfer};
use crate::setup::Move::{self, Delay, Exchange, Lose, On};
use crate::setup::Setup;

pub(super) const THREE: Order = Order {
    pre_vote: true,
    check_quorum: true,
    snapshot_files: true,
    ..Order::of(3)
};

pub(super) const BASE: Setup = Setup {
    order: THREE,
    opening: &[FOUND],
    absent: &[],
    disturbed: &[0, 1, 2],
    slow: &[],
    log_on_disk: true,
    leases: &[],
    short_timeouts: &[],
    moments: &[],
    first_dir: 1,
    neighbour: None,
};

const ALL: Move = Exchange(&[0, 1, 2, 3]);
const WITHOUT_FIRST: Move = Exchange(&[1, 2]);
const WITHOUT_THIRD: Move = Exchange(&[0, 1, 3]);

/// Bootstraps the cluster. The first node is elected without the third node's vote, and registers
/// the identity of each node's data directory.
const FOUND: &[Move] = &[
    On(0, Campaign),
    WITHOUT_THIRD,
    Lose,
    On(0, Beat),
    ALL,
    On(0, Beat),
    ALL,
];
/// An entry is committed without the third node.
const COMMIT: &[Move] = &[On(0, Propose), WITHOUT_THIRD];
/// The leader takes a snapshot. The entries since its previous snapshot stay on disk if a lagging
/// follower still needs them.
const COMPACT: &[Move] = &[On(0, Snapshot)];
/// The leader sends heartbeats. The heartbeat to the third node stays in transit.
const HEARTBEAT: &[Move] = &[On(0, Beat), WITHOUT_THIRD];
/// The third node's log is behind, so the node rejects the pending heartbeat. The leader responds
/// with the missing entries or a snapshot. That response stays in transit.
const REFUSE: &[Move] = &[Exchange(&[2]), Exchange(&[0])];

pub(super) fn add(nth: u64) -> Change {
    Change::AddLearner {
        id: node(nth),
        address: String::new(),
    }
}

/// A second cluster, whose messages are misdelivered to the cluster under test. Both clusters use
/// the same node IDs, terms and indexes, but their data directories have different identities.
pub(super) static NEIGHBOUR: Setup = Setup {
    order: Order {
        name: "another cluster",
        ..THREE
    },
    opening: &[
        FOUND,
        &[
            On(0, Propose),
            ALL,
            On(1, Read),
            ALL,
            On(1, Campaign),
            ALL,
            On(1, Beat),
            ALL,
            On(1, Transfer(0)),
            ALL,
            On(0, Campaign),
            ALL,
        ],
    ],
    first_dir: 11,
    ..BASE
};

pub(super) static SETUPS: &[Setup] = &[
    Setup {
        order: Order {
            name: "orders-early-requests",
            property: "votes that a candidate asked for before its write and a crash elect no leader that lacks a committed entry",
            rules: &["figure-2-durable"],
            bounds: terms(2).campaigns(2).crashes(1),
            pre_vote: false,
            check_quorum: false,
            goals: &[
                "a vote arrives before the candidate's own is durable",
                "a node stands again in a term that it lost in a crash",
                "a leader of a later term",
            ],
            ..THREE
        },
        // When the search starts, a committed entry is still in transit to the third node.
        opening: &[FOUND, COMMIT],
        absent: &[0],
        disturbed: &[2],
        slow: &[2],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-succession",
            property: "turns that successors pass and offer break no rule, and lock no node out",
            rules: &["pre-vote"],
            bounds: terms(2).campaigns(2),
            noise: true,
            goals: &[
                "a successor passes its turn",
                "a node receives a request to campaign",
                "a leader of a later term",
            ],
            ..THREE
        },
        opening: &[FOUND, COMMIT, &[Lose]],
        absent: &[0],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-leases",
            property: "no majority can elect a leader during a lease, with unequal timeouts and a restart",
            rules: &["section-8-reads"],
            bounds: terms(2).campaigns(1).beats(1).crashes(1),
            goals: &[
                "a lease is valid",
                "a lease expires",
                "a node restarts during a lease",
                "a leader of a later term",
            ],
            ..THREE
        },
        disturbed: &[2],
        leases: &[0, 1, 2],
        short_timeouts: &[2],
        moments: &[0, 100, 200],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-leases-mixed",
            property: "no reply of a node without leases extends a lease",
            rules: &["section-8-reads"],
            bounds: terms(1).proposals(1).beats(1).crashes(1).reads(1),
            goals: &[
                "a lease is valid",
                "a lease expires",
                "a crash",
                "a read is answered",
                "a leader with leases gets a reply of a node without",
            ],
            ..THREE
        },
        absent: &[1],
        disturbed: &[2],
        leases: &[0, 1],
        moments: &[0, 200],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-leases-reads",
            property: "a read by a lease is never stale, also if followers take their leader for ended",
            rules: &["section-8-reads"],
            bounds: terms(2).campaigns(1).reads(1).wrong_reports(1),
            goals: &[
                "a lease is valid",
                "a leader is taken for ended",
                "a read is answered",
                "a stale leader is asked to read",
                "a read is answered by a lease",
            ],
            ..THREE
        },
        leases: &[0, 1, 2],
        moments: &[0, 160],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-leases-transfer",
            property: "a transfer ends the old lease, and its late requests end no promise to the new leader",
            rules: &["section-8-reads"],
            bounds: terms(2).campaigns(1).beats(1),
            goals: &[
                "a lease is valid",
                "a leader of a later term",
                "the vote request of a transfer arrives after its election",
            ],
            ..THREE
        },
        opening: &[FOUND, &[On(0, Transfer(1))]],
        leases: &[0, 1, 2],
        short_timeouts: &[2],
        moments: &[0],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-reads-overlapping",
            property: "the replies that confirm a read confirm no later one",
            rules: &["section-8-reads"],
            bounds: terms(2).reads(2),
            read_anywhere: true,
            goals: &[
                "a stale leader is asked to read",
                "a read is answered",
                "a read is answered by another node",
            ],
            ..THREE
        },
        // The leader starts a read, and the followers reply to its heartbeats. While those replies
        // are still in transit, the followers elect a new leader.
        opening: &[
            FOUND,
            &[
                On(0, Read),
                Exchange(&[1, 2]),
                On(1, Campaign),
                Exchange(&[1, 2]),
            ],
        ],
        absent: &[2],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-registration",
            property: "a new cluster registers the right data directories, also with a restart",
            rules: &["section-6"],
            nodes: 2,
            voters: 2,
            bounds: terms(1).campaigns(1).crashes(1),
            goals: &["a registry is applied", "a crash"],
            ..THREE
        },
        opening: &[],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-registry-by-snapshot",
            property: "a node knows the data directories after a snapshot, also if the members change while it is restored",
            rules: &["section-6"],
            nodes: 4,
            bounds: terms(1).crashes(1),
            changes: || vec![add(3), Change::Remove(node(1))],
            goals: &["the members change while a snapshot is restored", "a crash"],
            ..THREE
        },
        opening: &[
            FOUND,
            &[On(0, Event::Change(0)), WITHOUT_THIRD],
            HEARTBEAT,
            COMPACT,
            COMMIT,
            COMPACT,
            &[On(0, Event::Change(1)), WITHOUT_THIRD, Lose],
            HEARTBEAT,
        ],
        absent: &[1, 3],
        disturbed: &[2],
        slow: &[2],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-uncommitted-changes-slow",
            property: "a deposed leader drops its change of the members with its log, also if it campaigns or crashes while it stores the snapshot",
            rules: &["section-6", "section-7"],
            bounds: terms(3).campaigns(1).crashes(1),
            changes: || vec![Change::Remove(node(2))],
            goals: &[
                "a snapshot replaces a longer log with an uncommitted change of the members",
                "a snapshot is installed during a pre-vote",
            ],
            ..THREE
        },
        // The first leader appends two commands and a membership change, but is partitioned away
        // before it replicates any of them. The second node then becomes leader.
        opening: &[
            FOUND,
            &[
                On(0, Propose),
                On(0, Propose),
                On(0, Event::Change(0)),
                Lose,
            ],
            &[On(1, Campaign), WITHOUT_FIRST, On(1, Snapshot)],
            &[On(1, Propose), WITHOUT_FIRST, On(1, Snapshot), Lose],
            &[On(1, Beat), WITHOUT_FIRST],
        ],
        absent: &[2],
        disturbed: &[0],
        slow: &[0],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-other-cluster",
            property: "no request and no reply of another cluster has an effect",
            rules: &["figure-3-completeness"],
            bounds: terms(2).campaigns(1),
            goals: &[
                "a message of another cluster arrives",
                "an entry is committed",
                "a leader of a later term",
            ],
            ..THREE
        },
        opening: &[FOUND, &[On(1, Read), On(0, Propose), Lose]],
        neighbour: Some(&NEIGHBOUR.order),
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-slow-follower",
            property: "late entries and a snapshot of its own may overtake the snapshot that a node stores",
            rules: &["section-7"],
            bounds: terms(1).snapshots(1),
            goals: &[
                "a snapshot is installed",
                "a snapshot is obsolete when it has arrived",
                "a snapshot is obsolete when it is saved",
            ],
            ..THREE
        },
        // A heartbeat overtakes the entries that are in transit to the third node. The node lacks
        // those entries and rejects the heartbeat. The leader has already compacted its log, so it
        // sends a snapshot. This takes four entries, because the leader keeps a follower's entries
        // while they are smaller than the snapshot.
        opening: &[
            FOUND,
            COMMIT,
            COMMIT,
            COMMIT,
            COMMIT,
            COMPACT,
            COMMIT,
            HEARTBEAT,
            &[Delay],
            HEARTBEAT,
            REFUSE,
        ],
        absent: &[0, 1],
        disturbed: &[2],
        slow: &[2],
        log_on_disk: false,
        leases: &[0],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-slow-follower-terms",
            property: "a node stores a snapshot while it takes one, and while the term ends",
            rules: &["section-7"],
            bounds: terms(2).snapshots(1).crashes(1),
            pre_vote: false,
            goals: &[
                "a term ends while a chunk is stored",
                "a snapshot is obsolete when it is saved",
            ],
            ..THREE
        },
        opening: &[
            FOUND,
            COMMIT,
            COMPACT,
            COMMIT,
            COMPACT,
            &[Lose],
            HEARTBEAT,
            REFUSE,
            &[On(1, Campaign), WITHOUT_THIRD],
        ],
        absent: &[0, 1],
        disturbed: &[2],
        slow: &[2],
        ..BASE
    },
    Setup {
        order: Order {
            name: "orders-slow-leader",
            property: "a leader reads entries and chunks from its disk while it takes a snapshot, and while its term ends",
            rules: &["section-7"],
            bounds: terms(2).campaigns(1).snapshots(1),
            pre_vote: false,
            check_quorum: false,
            goals: &[
                "entries are read from the disk",
                "entries are removed while they are read",
                "a term ends while entries are read",
                "a snapshot is installed",
            ],
            ..THREE
        },
        opening: &[FOUND, COMMIT, COMMIT, COMPACT, COMMIT, &[Lose], HEARTBEAT],
        absent: &[1],
        disturbed: &[0],
        slow: &[0],
        ..BASE
    },
];
