//! Generated models: each pair of operations runs concurrently on one node, in each starting state.
//!
//! An operation is an API call (`calls`) or an event such as a message or fault (`events`).
//! `states` lists the starting states. `race` explores every interleaving of a pair until its
//! threads sleep, and `wake_ups` explores what happens when they wake. Each call checks its own
//! result. A call may have several critical sections, so a result is right if it was true at some
//! moment between the first of them and the call's return.
//!
//! After every pair, `aftermath` checks these properties. Reachability assertions confirm that each
//! property is exercised.
//! - Every call returns, with two exceptions: a snapshot or backup can block on a hung disk, and a
//!   wait without a timeout blocks until its condition holds.
//! - A call succeeds unless the starting state or the other operation justifies a failure.
//! - A healthy majority commits, and no command that was reported as refused or lost is committed.
//! - An operator command that is refused or fails does not change the term.
//! - A node reports a fault, or stops because of one, only if that fault was injected.
//! - The node restarts with its term, vote and log. Resuming from a persisted applied index
//!   (bookmark) gives the same state as replaying the log.
//!
//! In the table, a *multi-step* call is one that enters another critical section after its wait.
//!
//! | model | pairs |
//! |---|---|
//! | `pairs-STATE` | the main calls with each other and themselves, and with each event |
//! | `pairs-STATE-forms` | the remaining calls, and the remaining blocking or async forms |
//! | `pairs-STATE-events` | two events |
//! | `*-progress`, `*-commands` | one operation begins at every step of another |
//! | `pairs-wake-ups` | two identical calls wake; or a basic multi-step call wakes during an event |
//! | `*-sleepers` | two different calls wake, one of them a multi-step call |
//! | `*-woken` | an event or a call begins just as a multi-step call wakes |
//! | `pairs-stalled-reads` | snapshots replace a file that a thread is about to read |
//! | `pairs-udp-late-copies` | delayed duplicates of an earlier client's requests, on one thread |
//! | `pairs-udp-*events` | the transport's own events, with each other and with requests |
//! | `pairs-udp-*` | each kind of request with the apply thread, the sender, a timeout or a stop |
//! | `pairs-table` | none; it fails if a public method is missing from `calls` |
//!
//! Some pairs are omitted. Two calls that both need the leader are not paired on a non-leader,
//! which would refuse both. Only six states have a `-progress` model, and only `lease` has
//! `-commands`. These models leave out the longest operations, such as a blocking call on a leader.
//! Wake-ups are explored in five states, none of them with a hung disk.
//!
//! Four more modules use the same tables. `serial` compares a split critical section with the
//! serial orders, `isolation` cuts a node off, `stops` combines each call with each failure that
//! stops a node, and `reelection` keeps calls pending while a node loses and regains leadership.

mod aftermath;
mod caller;
mod calls;
mod commands;
mod events;
mod isolation;
mod operators;
mod pair;
pub(super) mod race;
mod reads;
mod reelection;
mod scene;
mod serial;
mod states;
mod stops;
mod wake_ups;

use std::path::Path;
use std::sync::LazyLock;

use biglock_verify_report::coverage::public_methods;

use self::calls::{CALLS, Call};
use self::pair::Part;
use crate::harness::{Model, Size, Start, Topic};
use crate::world::World;

const PAIRS: Model = Model {
    threads: 2,
    start: Start::Free,
    ..Model::about(Topic::Pairs, &["ends"])
};

/// Defines the model that runs one group of pairs (`part`) from a starting state. `goals` are the
/// model's reachability assertions, such as the names of events that must occur from that state.
macro_rules! model {
    ($name:expr, $state:ident, $part:ident, $size:ident, $property:expr, $goals:expr) => {
        Model {
            name: $name,
            property: $property,
            size: Size::$size,
            goals: &$goals,
            body: |world| pair::run(world, &states::$state, Part::$part),
            ..PAIRS
        }
    };
}

/// Defines three models that together cover all pairs from a starting state: one for the main
/// calls, one for the remaining calls, and one for pairs of events.
///
/// The first list gives each model's `Size`, and the second gives their reachability goals. Goals
/// listed after `+` need an API call, so they do not apply to the model for pairs of events.
#[rustfmt::skip]
macro_rules! state {
    ($name:literal, $state:ident, [$calls:ident, $forms:ident, $events:ident], $text:literal,
        [$($goal:expr),*] $(+ [$($more:expr),*])?) => {[
        model!(concat!("pairs-", $name), $state, Calls, $calls,
            concat!("a call keeps its promise beside any operation on ", $text),
            [$($goal,)* $($($more,)*)? "a call succeeds", "a call fails",
                "a call outlasts its race", "a stop ends a wait", "a commit during a fault",
                "a command is refused or lost"]),
        model!(concat!("pairs-", $name, "-forms"), $state, OtherCalls, $forms,
            concat!("all other calls, blocking and async, keep their promises on ", $text),
            [$($goal,)* $($($more,)*)? "a call succeeds", "a call fails"]),
        model!(concat!("pairs-", $name, "-events"), $state, Events, $events,
            concat!("any two events may happen at once on ", $text), [$($goal),*]),
    ]};
}

#[rustfmt::skip]
macro_rules! progress {
    ($name:literal, $state:ident, $size:ident, $text:literal) => {
        model!(concat!("pairs-", $name, "-progress"), $state, Progress, $size,
            concat!("a call or a fault may come at any step of an operation on ", $text), ["stop"])
    };
}

/// Defines the `-sleepers` and `-woken` models of a starting state. They race a call that has just
/// woken up against a different operation.
#[rustfmt::skip]
macro_rules! wake_ups {
    ($name:literal, $state:ident, $size:ident, $text:literal, $goal:literal) => {[
        model!(concat!("pairs-", $name, "-sleepers"), $state, Sleepers, $size,
            concat!("two calls may wake in any order on ", $text), [$goal]),
        model!(concat!("pairs-", $name, "-woken"), $state, Woken, $size,
            concat!("any operation may come between the steps after a wait on ", $text),
            [$goal, "stop"]),
    ]};
}

const HANGS: &str = "a call ends although the disk hangs";

#[rustfmt::skip]
const STATES: &[[Model; 3]] = &[
    state!("leader", LEADER, [Default, Larger, Default], "a leader with a learner",
        ["AppendReply", "ReadIndex", "PreVote", "RequestVote", "Introduction", "leader iteration"]
        + ["a failed command keeps the term", "a node stops for a fault"]),
    state!("sole-voter", SOLE_VOTER, [Default, Larger, Larger], "the only voter",
        ["disk iteration", "apply iteration"]),
    state!("new-leader", NEW_LEADER, [Default, Larger, Larger], "a leader before its first commit",
        ["AppendReply"]),
    state!("new-learner", NEW_LEARNER, [Larger, Larger, Larger], "a leader with an empty learner",
        ["Introduction"]),
    state!("lease", LEASE, [Default, Larger, Larger], "a leader with a lease",
        ["ReadIndex", "RequestVote"]),
    state!("follower-down", FOLLOWER_DOWN, [Default, Larger, Larger],
        "a leader with a silent follower", ["AppendReply"]),
    state!("deposed", DEPOSED, [Default, Larger, Larger], "a deposed leader", ["AppendEntries"]),
    state!("sending", SENDING, [Default, Larger, Default], "a leader that sends a snapshot",
        ["SnapshotReply", "transfer iteration"]),
    state!("reading-log", READING_LOG, [Larger, Larger, Larger],
        "a leader that sends from its disk", ["transfer iteration"]),
    state!("lagging", LAGGING, [Default, Larger, Default], "a lagging follower",
        ["AppendEntries", "ReadIndexReply", "TimeoutNow", "election iteration",
            "snapshot iteration"]),
    state!("installing", INSTALLING, [Default, Larger, Default], "a follower that needs a snapshot",
        ["InstallSnapshot", "transfer iteration"]),
    state!("restoring", RESTORING, [Default, Larger, Larger],
        "a state on disk that gets a snapshot", ["apply iteration"]),
    state!("learner", LEARNER, [Default, Larger, Larger], "a learner",
        ["AppendEntries", "ReadIndexReply"]),
    state!("candidate", CANDIDATE, [Default, Larger, Default], "a candidate",
        ["PreVoteReply", "VoteReply"]),
    state!("orphan", ORPHAN, [Default, Larger, Default], "a follower of a crashed leader",
        ["end of a process"]),
    state!("hung-write", HUNG_WRITE, [Larger, Larger, Larger], "a leader whose write hangs",
        ["AppendReply"] + [HANGS]),
    state!("on-disk", STATE_ON_DISK, [Larger, Larger, Larger], "a leader with a state on disk",
        ["apply iteration", "a node resumes on its bookmarks"]),
    state!("hung-on-disk", HUNG_STATE_ON_DISK, [Default, Larger, Larger],
        "a leader with a state on disk whose log hangs", ["AppendReply"] + [HANGS]),
    state!("hung-follower", HUNG_FOLLOWER, [Default, Larger, Larger],
        "a follower with a state on disk whose log hangs", ["AppendEntries"] + [HANGS]),
];

#[rustfmt::skip]
const PROGRESS: &[Model] = &[
    progress!("lease", LEASE, Default, "a leader with a lease"),
    model!("pairs-lease-commands", LEASE, Commands, Larger,
        "an operator's command may begin at any step of another operation", ["transfer"]),
    progress!("sole-voter", SOLE_VOTER, Larger, "the only voter"),
    progress!("sending", SENDING, Larger, "a leader that sends a snapshot"),
    progress!("lagging", LAGGING, Larger, "a lagging follower"),
    progress!("installing", INSTALLING, Larger, "a follower that needs a snapshot"),
    progress!("restoring", RESTORING, Larger, "a state on disk that gets a snapshot"),
];

#[rustfmt::skip]
const AFTER_WAITS: &[[Model; 2]] = &[
    wake_ups!("new-leader", NEW_LEADER, Larger, "a leader before its first commit",
        "move_member after a wait"),
    wake_ups!("leader", LEADER, Larger, "a leader with a learner",
        "shutdown after a wait"),
    wake_ups!("new-learner", NEW_LEARNER, Larger, "a leader with an empty learner",
        "promote after a wait"),
    wake_ups!("lagging", LAGGING, Default, "a lagging follower",
        "backup after a wait"),
];

/// The `pairs-wake-ups` model. It is built at run time, because its goals come from `CALLS`: every
/// call that can sleep must be raced after a wake-up, in each form (blocking or async) that it has.
static WAKE_UPS: LazyLock<Model> = LazyLock::new(|| {
    let goals = |call: &'static Call| {
        let forms = call.forms.iter().filter(|_| call.can_sleep);
        forms.map(|blocks| call.after_wait[usize::from(*blocks)])
    };
    Model {
        name: "pairs-wake-ups",
        property: "each call keeps its promise after a wait, beside an event or another caller",
        goals: Vec::from_iter(CALLS.iter().flat_map(goals)).leak(),
        body: |world| {
            let state = world.choose([&states::NEW_LEADER, &states::LEADER, &states::CANDIDATE]);
            pair::run(world, state, Part::WakeUps);
        },
        ..PAIRS
    }
});

const STALLED_READS: Model = Model {
    name: "pairs-stalled-reads",
    property: "later snapshots may replace the snapshot or the log that a thread is about to read",
    goals: &["backup", "transfer iteration", "a snapshot is gone"],
    body: |world| {
        let state = world.choose([
            &states::SOLE_VOTER,
            &states::LEASE,
            &states::SENDING,
            &states::READING_LOG,
            &states::LAGGING,
            &states::INSTALLING,
            &states::RESTORING,
            &states::STATE_ON_DISK,
        ]);
        pair::run(world, state, Part::StalledReads);
    },
    ..PAIRS
};

/// Defines a model that compares each split in these starting states with the serial orders.
macro_rules! serializable {
    ($name:literal, [$($state:ident),*], $text:literal, $goals:expr) => {
        Model {
            name: concat!("serializable-", $name),
            property: concat!("each split has the outcome of some serial order on ", $text),
            goals: &$goals,
            body: |world| serial::check(world, &[$(&states::$state),*]),
            ..Model::about(Topic::Lock, &["lock-2", "lock-3", "lock-5"]).sequential()
        }
    };
}

#[rustfmt::skip]
const SERIALIZABLE: &[Model] = &[
    serializable!("candidate", [CANDIDATE, TIMED_OUT, ORPHAN], "a node that has lost its leader",
        ["election iteration", "end of a process", "PreVoteReply", "VoteReply"]),
    serializable!("follower", [FOLLOWER, LAGGING, INSTALLING, RESTORING, LEARNER], "a follower",
        ["AppendEntries", "InstallSnapshot", "ReadIndexReply", "RequestVote", "TimeoutNow"]),
    serializable!("members", [LEADER, NEW_LEADER, NEW_LEARNER, SOLE_VOTER],
        "a leader with a learner", ["add_learner", "Introduction", serial::COMPARED]),
    serializable!("leader", [TRANSFERRING, LEASE, DEPOSED, SENDING, READING_LOG, STATE_ON_DISK],
        "a leader of three voters", ["AppendReply", "SnapshotReply", serial::COMPARED]),
];

const TABLE: Model = Model {
    name: "pairs-table",
    property: "each public call of `Node` has a row in the table of operations",
    goals: &["a call has a row"],
    body: compare_with_source,
    ..PAIRS.sequential()
};

/// All models of pairs.
pub(super) fn all() -> impl Iterator<Item = &'static Model> {
    let pairs = STATES.iter().flatten().chain(PROGRESS);
    let pairs = pairs.chain(AFTER_WAITS.iter().flatten());
    let pairs = pairs.chain(stops::MODELS).chain(reelection::MODELS);
    let pairs = pairs.chain(SERIALIZABLE).chain([&isolation::MODEL]);
    [&TABLE, &STALLED_READS, &WAKE_UPS].into_iter().chain(pairs)
}

fn compare_with_source(world: &World) {
    world.explore();
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    // The parser needs more stack than a model's thread has.
    let parser = std::thread::Builder::new().stack_size(8 << 20);
    let parser = parser.spawn(|| public_methods(root, "Node"));
    let methods = parser.expect("a thread").join().expect("the parser ends");
    let methods = methods.unwrap_or_else(|why| panic!("{why}"));
    let rows = CALLS.iter().flat_map(|call| call.methods);
    for method in &methods {
        assert!(
            rows.clone().any(|row| row == method),
            "`Node::{method}` has no row: add it to verify/models/src/pairs/calls.rs"
        );
        world.reached("a call has a row");
    }
    for row in rows {
        assert!(methods.contains(*row), "the source has no `Node::{row}`");
    }
}
