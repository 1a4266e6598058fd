//! Models that compare single-threaded components with simple reference implementations, and test
//! the limits of those components.

pub(super) mod sessions;
pub(super) mod settings;
pub(super) mod store;

use biglock::node::{Applier, ApplyResult, Job, Reply};
use biglock::{Entry, Members, Outside, Payload, Position, Snapshot, StateMachine, Term, Time};

use crate::harness::{Model, Topic};

/// Defaults for these single-threaded models, each of which enumerates its own test cases.
const SEQUENTIAL: Model = Model::about(Topic::Sessions, &["section-8-once"]).sequential();

fn run(applier: &mut Applier<impl StateMachine>, job: Job) -> ApplyResult {
    applier.run(&Outside::claim("apply"), job)
}

/// Applies one entry and returns its reply, or `None` if the entry would stop the node.
fn apply(
    applier: &mut Applier<impl StateMachine>,
    (first, millis): (u64, u64),
    payload: Payload,
) -> Option<Reply> {
    let entry = Entry {
        term: Term(1),
        time: Time::from_millis(millis),
        payload,
    };
    let entries = vec![entry].into();
    match run(applier, Job::Apply { first, entries }) {
        ApplyResult::Applied { mut replies, .. } => replies.pop().map(|(_, reply)| reply),
        _ => None,
    }
}

fn snapshot_of(applier: &mut Applier<impl StateMachine>) -> Snapshot {
    let job = Job::Snapshot {
        last: Position::default(),
        time: Time::ZERO,
        members: Members::default(),
    };
    match run(applier, job) {
        ApplyResult::Taken(snapshot) => snapshot,
        other => panic!("a snapshot is not taken: {other:?}"),
    }
}

/// Restores a snapshot, from a file or from memory. Returns whether it is accepted.
fn restore(applier: &mut Applier<impl StateMachine>, snapshot: Snapshot, is_file: bool) -> bool {
    let result = if is_file {
        applier.restore_stored(snapshot.last, &mut &snapshot.data[..])
    } else {
        run(applier, Job::Restore(snapshot))
    };
    matches!(result, ApplyResult::Restored(_))
}
