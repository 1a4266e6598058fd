//! Tasks of an async program, which poll for a result instead of sleeping on a condition variable.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};

use biglock::lock::sync::{Condvar, Mutex};
use biglock::lock::{OneshotReceiver, promise};
use biglock::node::WaitCondition;
use biglock::{NodeId, Stopped};

use super::votes::receive;
use crate::harness::{GATED, Model};
use crate::world::{NodeSpec, World, heartbeat};

pub const MODELS: &[Model] = &[
    Model {
        name: "futures-reply",
        property: "a reply wakes the task that awaits it, whether it arrives before, between or during the polls",
        threads: 2,
        goals: &["woken", "answered", "the process did not reply"],
        body: reply,
        ..GATED
    },
    Model {
        name: "futures-leader",
        property: "a task that awaits a leader is woken by the first message of one, or by the end of the node",
        threads: 3,
        goals: &["woken", "saw the leader", "the node stopped"],
        body: leader,
        ..GATED
    },
];

/// The executor of one task. The task sleeps here, and its waker rings.
struct Bell {
    rings: Mutex<bool>,
    rang: Condvar,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        let mut rings = self.rings.lock();
        *rings = true;
        self.rang.notify_all();
    }
}

/// Polls whenever the task is woken, until there is a result.
pub(super) fn run<T>(world: &World, mut future: OneshotReceiver<T>) -> Option<T> {
    let bell = Arc::new(Bell {
        rings: Mutex::new(false),
        rang: Condvar::new(),
    });
    let waker = bell.clone().into();
    let mut context = Context::from_waker(&waker);
    loop {
        if let Poll::Ready(result) = Pin::new(&mut future).poll(&mut context) {
            return result;
        }
        let mut rings = bell.rings.lock();
        while !*rings {
            bell.rang.wait(&mut rings, None);
        }
        *rings = false;
        world.reached("woken");
    }
}

/// The node is only there for its lock, at which the threads start.
fn reply(world: &World) {
    let node = world.node(NodeSpec::new(1, 1));
    let kept = world.choose([true, false]);
    let (ours, theirs) = promise::<u64>();
    let (there, gate) = (world.clone(), node.clone());
    world.thread("task", move |outside| {
        gate.monitor().disturb(outside);
        let answer = run(&there, theirs);
        assert_eq!(answer, kept.then_some(1));
        there.reached(if kept {
            "answered"
        } else {
            "the process did not reply"
        });
    });
    world.thread("keeper", move |outside| {
        node.stop(outside, Stopped::Shutdown);
        if kept {
            ours.fulfill(outside, 1)
        } else {
            drop(ours)
        }
    });
}

fn leader(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    let (there, awaits) = (world.clone(), node.clone());
    world.thread("task", move |outside| {
        let seen = awaits.watch(outside, WaitCondition::Leader);
        match run(&there, seen).expect("every wait has a result") {
            Ok(seen) => {
                assert_eq!(seen.leader, Some(NodeId(2)), "a leader was awaited");
                there.reached("saw the leader");
            }
            Err(_) => there.reached("the node stopped"),
        }
    });
    receive(world, &node, "receiver", [heartbeat(2, 1, 1)]);
    world.thread("stopper", move |outside| {
        node.stop(outside, Stopped::Shutdown);
    });
}
