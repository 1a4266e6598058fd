//! A model of the leader's timer for a state machine's deadline.

use biglock::{
    Applied, BoxError, Bytes, Outside, Payload, RestoreError, StateMachine, Stopped, Time,
};

use crate::harness::{Model, Topic};
use crate::places;
use crate::world::{NodeSpec, World, finish_election, heartbeat};

pub const MODELS: &[Model] = &[Model {
    name: "timer-step-down",
    property: "a leader appends a timer's command at most once in a term, and never before its deadline, even if it steps down and is elected again",
    threads: 3,
    goals: &[APPENDED, DROPPED, LATE_ANSWER],
    body: step_down,
    ..Model::about(Topic::Lock, &["lock-4", "lock-5", "wake-up"])
}];

const APPENDED: &str = "the command is appended before the leader steps down";
const DROPPED: &str = "the leader steps down with a deadline that is due";
const LATE_ANSWER: &str = "the state machine answers after the leader has stepped down";

/// In log time. The node first leads at 100 ms on its clock, so this falls on 120 ms.
const DEADLINE: Time = Time::from_millis(20);

/// A state machine with one deadline, whose command the model never commits.
struct Alarm;

impl StateMachine for Alarm {
    fn next_deadline(&mut self) -> Result<Option<(Time, Bytes)>, BoxError> {
        places::assert_unlocked("asks for the next deadline");
        Ok(Some((DEADLINE, "ring".into())))
    }

    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// The apply thread finds the deadline, and the leader thread acts on it, while the deadline passes
/// and the node loses and regains the leadership.
fn step_down(world: &World) {
    let node = world.leader(NodeSpec::new(1, 3).instant_disk().machine(Alarm), 1);
    let outside = &mut Outside::claim("receiver");
    node.receive(outside, world.acknowledged(2, 1, 1, 1));

    world.thread_with(&node, "apply", |_, node, outside| {
        // The node may have stopped.
        let _ = node.apply_iteration(outside);
    });
    world.node_thread(&node, "leader");
    world.thread_with(&node, "events", |world, node, outside| {
        node.monitor().tick(outside, Time::from_millis(125));
        node.receive(outside, world.assume_sent(heartbeat(3, 1, 2)));
        let status = node.status(outside);
        world.reached(match (status.applied_index, status.last_log.index) {
            (0, _) => LATE_ANSWER,
            (_, 1) => DROPPED,
            _ => APPENDED,
        });

        node.monitor().tick(outside, Time::from_millis(225));
        let ballot = node.election_iteration(outside, None).expect("it runs");
        node.receive(outside, world.vote(2, 3, 1));
        finish_election(node, outside, ballot.expect("it campaigns"));
        node.stop(outside, Stopped::Shutdown);
    });

    world.finally_with(|world| {
        let log = world.disk(1).log;
        let entries = log.iter().map(|(_, entry)| entry);
        let commands =
            Vec::from_iter(entries.filter(|it| matches!(it.payload, Payload::Command(_))));
        assert!(
            commands.iter().all(|entry| entry.time >= DEADLINE),
            "a timer's command is appended before its deadline"
        );
        assert!(
            commands.is_sorted_by(|one, next| one.term < next.term),
            "a leader has two of a timer's commands in flight"
        );
    });
}
