//! Races each action on a timeout against the events that reset or cancel that timeout.
//!
//! A timeout must still be due in the critical section that acts on it (`core/LOCKING.md`, rule 5).
//! The models do not ask the node whether it is due. They watch the effect of the action, which may
//! appear only after the clock has passed the deadline, and before the resetting event is handled.
//!
//! When you add a timeout that an event can reset, add a row to [`MODELS`].

use std::sync::Arc;

use biglock::node::{NodeState, NodeThreads, Responder};
use biglock::raft::{Ballot, Body, Change};
use biglock::{Members, Message, NodeId, Outside, Payload, Stopped, Time};

use crate::harness::{Model, Topic};
use crate::world::{
    NodeSpec, World, at, finish_election, heartbeat, message, noop, request, run_loop,
};

/// Each timeout has its own model, so that each must reach both goals.
macro_rules! models {
    ($($name:literal, $set_up:ident: $property:literal;)*) => {
        &[$(Model {
            name: $name,
            property: $property,
            threads: 2,
            goals: &[ACTED, PENDING],
            body: |world| $set_up(world).run(world),
            ..Model::about(Topic::Lock, &["lock-5"])
        }),*]
    };
}

pub const MODELS: &[Model] = models! {
    "timeout-campaign", campaign:
        "a follower does not campaign once a leader's message or its own vote has reset its timer";
    "timeout-next-campaign", next_campaign:
        "a candidate does not campaign again once it has heard from a leader or voted for a rival";
    "timeout-vote-requests", vote_requests:
        "a candidate does not resend its requests once its campaign has ended";
    "timeout-probe", probe:
        "a follower does not probe its leader once the overdue heartbeat has arrived";
    "timeout-silent-leader", silent_leader:
        "a learner does not forget a leader that it has just heard from";
    "timeout-heartbeats", heartbeats:
        "a leader does not send the heartbeats that were due once it is deposed";
    "timeout-check-quorum", check_quorum:
        "a leader does not step down once a majority has replied";
    "timeout-hung-write", hung_write:
        "a leader does not step down once its overdue write has finished";
    "timeout-proposal", proposal:
        "a proposal does not time out once the leader has committed another entry";
    "timeout-read-retry", read_retry:
        "a follower does not ask for a read index again once it has arrived";
    "timeout-read-index", read_index:
        "a read does not time out for lack of a read index once it has one";
    "timeout-read-commit", read_commit:
        "a read does not time out once its read index is committed";
};

const ACTED: &str = "the node acts before the reset";
const PENDING: &str = "the timeout is due, and the node has not acted yet";

/// The clock jumps from this many milliseconds before the deadline to as many after it. The margin
/// covers the extra time that a node allows for the size of its entries.
const MARGIN: u64 = 5;

/// A node with a running timeout, and an event that resets it.
struct Race {
    node: Arc<NodeThreads>,
    /// When the timeout expires, in milliseconds on the node's clock.
    deadline: u64,
    actor: Actor,
    /// A number that changes when the node acts on the timeout.
    effect: fn(&World, &NodeState) -> u64,
    reset: Reset,
}

/// The thread that acts on a timeout.
enum Actor {
    /// The election thread, with the campaign that it is running.
    Election(Option<Ballot>),
    /// The leader thread, which does the other timer-driven work in every role.
    Leader,
}

enum Reset {
    Message(Message),
    /// The disk thread completes a write.
    Write,
}

impl Race {
    fn run(self, world: &World) {
        advance(&self.node, self.deadline - MARGIN);
        let observe = move |world: &World, node: &NodeThreads, outside: &mut Outside| {
            let monitor = node.monitor();
            monitor.enter(outside, "read the state", |state| {
                (self.effect)(world, state)
            })
        };
        let initial = observe(world, &self.node, &mut Outside::claim("events"));

        let (thread, ballot) = match self.actor {
            Actor::Election(ballot) => ("election", ballot),
            Actor::Leader => ("leader", None),
        };
        world.thread_with(&self.node, thread, move |_, node, outside| {
            if let Some(ballot) = ballot {
                finish_election(node, outside, ballot);
            }
            run_loop(node, outside, thread);
        });

        world.thread_with(&self.node, "events", move |world, node, outside| {
            let is_early = observe(world, node, outside) != initial;
            assert!(!is_early, "the node acts on a timeout before it is due");
            let overdue = Time::from_millis(self.deadline + MARGIN);
            node.monitor().tick(outside, overdue);
            let has_acted = observe(world, node, outside) != initial;
            world.reached(if has_acted { ACTED } else { PENDING });
            match self.reset {
                Reset::Message(message) => node.receive(outside, world.assume_sent(message)),
                Reset::Write => node.disk_iteration(outside).expect("it runs"),
            }
            // Loom also runs the other thread between these two critical sections.
            let after_reset = observe(world, node, outside);
            let is_stale = observe(world, node, outside) != after_reset;
            assert!(
                !is_stale,
                "the node acts on a timeout that is no longer due"
            );
            node.stop(outside, Stopped::Shutdown);
        });
    }
}

fn advance(node: &NodeThreads, millis: u64) {
    let outside = &mut Outside::claim("time");
    node.monitor().tick(outside, Time::from_millis(millis));
}

/// Advances the clock, and runs one iteration of the leader thread, which must have work by then.
fn run_leader_at(node: &NodeThreads, millis: u64) {
    advance(node, millis);
    let outside = &mut Outside::claim("leader");
    node.leader_iteration(outside).expect("it runs");
}

fn deliver(world: &World, node: &NodeThreads, message: Message) {
    node.receive(&mut Outside::claim("receiver"), world.assume_sent(message));
}

// The effects of the actions.

fn campaign_term(_: &World, state: &NodeState) -> u64 {
    state.raft.campaign_running().map_or(0, |(term, _)| term.0)
}

fn known_leader(_: &World, state: &NodeState) -> u64 {
    state.raft.leader().map_or(0, |leader| leader.0)
}

fn waiting_callers(_: &World, state: &NodeState) -> u64 {
    state.waiting_callers() as u64
}

fn transmissions(world: &World, _: &NodeState) -> u64 {
    world.transmissions()
}

// The timeouts. Heartbeats are due every 40 ms, and the election timeout is 100 ms. Candidates and
// leaders begin their role at 100 ms.

/// Node 1, which has heard from the leader, node 2, at time zero.
fn follower(world: &World, spec: NodeSpec) -> Arc<NodeThreads> {
    let node = world.follower(spec);
    deliver(world, &node, heartbeat(2, 1, 1));
    node
}

fn campaign(world: &World) -> Race {
    let spec = world.choose([NodeSpec::new(1, 3).pre_vote(), NodeSpec::new(1, 3)]);
    Race {
        node: follower(world, spec),
        deadline: 100,
        actor: Actor::Election(None),
        effect: campaign_term,
        reset: Reset::Message(world.choose([
            heartbeat(2, 1, 1),
            world.snapshot((2, 1, 1), at(1, 1), &[]),
            request(3, 1, 2),
        ])),
    }
}

fn next_campaign(world: &World) -> Race {
    Race {
        deadline: 200,
        effect: campaign_term,
        ..vote_requests(world)
    }
}

fn vote_requests(world: &World) -> Race {
    let (node, ballot) = world.candidate(NodeSpec::new(1, 3));
    world.elected(2, 1, 3);
    Race {
        node,
        deadline: 140,
        actor: Actor::Election(Some(ballot)),
        effect: transmissions,
        reset: Reset::Message(world.choose([heartbeat(2, 1, 1), request(3, 1, 2)])),
    }
}

fn probe(world: &World) -> Race {
    let node = follower(world, NodeSpec::new(1, 3).pre_vote().checks_leader());
    // The first probe only tests the failure detector, so no heartbeat postpones it.
    run_leader_at(&node, 20);
    let mut next = heartbeat(2, 1, 1);
    if let Body::AppendEntries { beat, .. } = &mut next.body {
        beat.round = 1;
    }
    Race {
        node,
        deadline: 60,
        actor: Actor::Leader,
        effect: transmissions,
        reset: Reset::Message(next),
    }
}

fn silent_leader(world: &World) -> Race {
    let node = world.follower(NodeSpec::new(1, 3).instant());
    let members = Members::voting([1, 2, 3].map(NodeId)).with(&Change::Demote(NodeId(1)));
    let mut demotion = noop(1);
    demotion.payload = Payload::Members(members.expect("it is a voter"));
    let entries = world.append((2, 1, 1), at(0, 0), vec![noop(1), demotion], 2);
    deliver(world, &node, entries);
    Race {
        node,
        deadline: 100,
        actor: Actor::Leader,
        effect: known_leader,
        reset: Reset::Message(heartbeat(2, 1, 1)),
    }
}

fn heartbeats(world: &World) -> Race {
    Race {
        node: world.leader(NodeSpec::new(1, 3), 1),
        deadline: 140,
        actor: Actor::Leader,
        effect: transmissions,
        reset: Reset::Message(world.choose([heartbeat(3, 1, 2), request(3, 1, 2)])),
    }
}

fn check_quorum(world: &World) -> Race {
    Race {
        node: world.leader(NodeSpec::new(1, 3).check_quorum(), 1),
        deadline: 200,
        actor: Actor::Leader,
        effect: known_leader,
        reset: Reset::Message(world.acknowledged(2, 1, 1, 0)),
    }
}

fn hung_write(world: &World) -> Race {
    let node = world.leader(NodeSpec::new(1, 3), 1);
    // The leader notices that its no-op is not durable, and allows ten election timeouts for that.
    run_leader_at(&node, 140);
    Race {
        node,
        deadline: 1140,
        actor: Actor::Leader,
        effect: known_leader,
        reset: Reset::Write,
    }
}

/// The reply commits either the proposal or only the no-op before it.
fn proposal(world: &World) -> Race {
    let node = world.leader(NodeSpec::new(1, 3).instant_disk(), 1);
    let proposed = world.propose(&node, &mut Outside::claim("caller"), "a");
    proposed.expect("it leads");
    Race {
        node,
        deadline: 1100,
        actor: Actor::Leader,
        effect: waiting_callers,
        reset: Reset::Message(world.acknowledged(2, 1, 1, world.choose([1, 2]))),
    }
}

/// The reply to node 1's first read. The read must wait for entry 1, which node 1 lacks.
fn read_index_reply() -> Message {
    let (read, index) = (0, Some(1));
    message(2, 1, 1, Body::ReadIndexReply { read, index })
}

fn read_index(world: &World) -> Race {
    let node = follower(world, NodeSpec::new(1, 3).instant_disk());
    let begun = node.read(&mut Outside::claim("caller"), Responder::call(|_, _| {}));
    begun.expect("it runs");
    Race {
        node,
        deadline: 300,
        actor: Actor::Leader,
        effect: waiting_callers,
        reset: Reset::Message(read_index_reply()),
    }
}

fn read_retry(world: &World) -> Race {
    Race {
        deadline: 40,
        effect: transmissions,
        ..read_index(world)
    }
}

fn read_commit(world: &World) -> Race {
    let reading = read_index(world);
    deliver(world, &reading.node, read_index_reply());
    Race {
        deadline: 1000,
        reset: Reset::Message(world.append((2, 1, 1), at(0, 0), vec![noop(1)], 1)),
        ..reading
    }
}
