//! Runs the loom models of the small teaching Raft, from `core/small/tests/loom`. Unlike
//! `cargo verify-small`, this module also checks each step against the Raft specification and draws
//! a diagram of each failure.
//!
//! This module is kept out of `biglock-models`, so that editing the small Raft does not recompile
//! that package.

mod recorder;

use biglock_models::harness::{Model, Size, Start, Topic};
use biglock_small_loom::{generated, one_node, two_nodes};

use self::recorder::Recorder;

/// Wraps a model from `biglock_small_loom` as a `Model` for `cargo verify`, with the same property,
/// goals and body.
macro_rules! model {
    ($name:literal, $shared:path, $rules:expr $(, threads: $threads:literal)?) => {
        Model {
            name: $name,
            property: $shared.property,
            goals: $shared.goals,
            rules: $rules,
            body: |world| $shared.execute(Recorder::of(world, $shared.goals)),
            $(threads: $threads,)?
            ..SMALL
        }
    };
}

const SMALL: Model = Model {
    threads: 3,
    start: Start::Free,
    ..Model::about(Topic::SmallRaft, &[])
};

const ELECTS: &[&str] = &["wake-up", "lock-4", "section-5-2"];
const ONE_LEADER: &[&str] = &["lock-5", "figure-3-election"];
const COMMITS: &[&str] = &["wake-up", "section-5-3"];
const ONE_LOG: &[&str] = &["lock-5", "figure-3-machine"];
const ENDS: &[&str] = &["ends", "wake-up"];

pub(crate) const MODELS: &[Model] = &[
    model!("small-raft-election", one_node::ELECTION, ELECTS),
    model!("small-raft-newer-term", one_node::NEWER_TERM, ONE_LEADER),
    model!("small-raft-timeouts", one_node::TIMEOUTS, ELECTS),
    model!("small-raft-heartbeat", one_node::HEARTBEAT, ELECTS),
    model!("small-raft-commit", one_node::COMMIT, COMMITS),
    model!("small-raft-lost-line", one_node::LOST_LINE, ONE_LOG),
    model!("small-raft-stop", one_node::STOP, ENDS, threads: 4),
    model!("small-raft-alone", one_node::ALONE, COMMITS),
    model!("small-raft-long-line", one_node::LONG_LINE, COMMITS),
    model!("small-raft-backlog", one_node::BACKLOG, COMMITS),
    model!("small-raft-follower", one_node::FOLLOWER, ELECTS),
    model!("small-raft-late-reply", one_node::LATE_REPLY, ONE_LEADER),
    model!("small-raft-sleep", one_node::SLEEP, ENDS),
    model!("small-raft-two-elect", two_nodes::ELECTION, ELECTS, threads: 5),
    model!("small-raft-two-commit", two_nodes::COMMIT, COMMITS, threads: 5),
    model!("small-raft-two-rivals", two_nodes::RIVALS, ONE_LEADER, threads: 5),
    model!("small-raft-races", generated::RACES, ONE_LOG, threads: 4),
    model!("small-raft-histories", generated::HISTORIES, ONE_LOG, threads: 1),
    model!("small-raft-campaigns", generated::CAMPAIGNS, ELECTS),
    model!("small-raft-proposals", generated::PROPOSALS, ONE_LOG, threads: 5),
    model!("small-raft-walks", generated::WALKS, ONE_LOG, threads: 1),
    // These larger models avoid the `small-raft` prefix, so that `cargo verify small-raft` does not
    // run them.
    Model {
        size: Size::Larger,
        ..model!("wider-small-two-nodes", two_nodes::ELECTION_AND_STOP, ENDS, threads: 5)
    },
    Model {
        size: Size::Larger,
        ..model!("wider-small-races", generated::WIDER_RACES, ONE_LOG, threads: 5)
    },
];

/// Whether this model stops exploring interleavings once all its threads have announced that they
/// are going to sleep. Such a model cannot use loom's `Condvar`, which may switch threads between a
/// thread's announcement and its actual sleep.
pub(crate) fn stops_at_rest(model: &Model) -> bool {
    const GENERATED: &[&str] = &["races", "histories", "campaigns", "proposals", "walks"];
    let name = model.name.strip_prefix("small-raft-");
    name.is_some_and(|name| name.starts_with("two-") || GENERATED.contains(&name))
}
