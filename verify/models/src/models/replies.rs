//! Models of the oneshot channels that carry replies to callers, both to blocking threads and to
//! async tasks.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};

use biglock::lock::sync::{Condvar, Mutex};
use biglock::lock::{OneshotReceiver, promise};
use biglock::node::WaitCondition;
use biglock::{NodeId, Outside, Stopped};

use crate::harness::{Model, Topic};
use crate::world::{NodeSpec, World, heartbeat};

const REPLIES: Model = Model::about(Topic::Lock, &["wake-up"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "promises",
        property: "a waiting caller gets its reply, or learns that there is none, in any order of wait and reply",
        rules: &["ends"],
        threads: 3,
        goals: &["answered", "the process did not reply"],
        body: |world| {
            let callers = ["caller a", "caller b"];
            replies(world, &callers, |_, receiver, outside| {
                receiver.wait(outside)
            });
        },
        ..REPLIES
    },
    Model {
        name: "futures-reply",
        property: "a reply wakes the task that awaits it, whether it arrives before, between or during the polls",
        threads: 2,
        goals: &["woken", "answered", "the process did not reply"],
        body: |world| {
            replies(world, &["task"], |world, receiver, _| {
                block_on(world, receiver)
            })
        },
        ..REPLIES
    },
    Model {
        name: "futures-leader",
        property: "a task that awaits a leader is woken by the first message of one, or by the end of the node",
        threads: 3,
        goals: &["woken", "saw the leader", "the node stopped"],
        body: leader,
        ..REPLIES
    },
];

/// A minimal async executor for one task. It blocks its thread until the task's waker is called.
struct Executor {
    is_woken: Mutex<bool>,
    woken: Condvar,
}

impl Wake for Executor {
    fn wake(self: Arc<Self>) {
        let mut is_woken = self.is_woken.lock();
        *is_woken = true;
        self.woken.notify_all();
    }
}

/// Runs `future` to completion, polling it again only after its waker has been called.
pub(super) fn block_on<T>(world: &World, mut future: OneshotReceiver<T>) -> Option<T> {
    let executor = Arc::new(Executor {
        is_woken: Mutex::new(false),
        woken: Condvar::new(),
    });
    let waker = executor.clone().into();
    let mut context = Context::from_waker(&waker);
    loop {
        if let Poll::Ready(result) = Pin::new(&mut future).poll(&mut context) {
            return result;
        }
        let mut is_woken = executor.is_woken.lock();
        while !std::mem::take(&mut *is_woken) {
            executor.woken.wait(&mut is_woken, None);
        }
        world.reached("woken");
    }
}

/// How a caller waits for its reply.
type Wait = fn(&World, OneshotReceiver<usize>, &Outside) -> Option<usize>;

/// Each caller waits on a oneshot channel, while another thread sends the replies. In one variant,
/// that thread drops the first caller's channel without replying.
///
/// The node is only there to provide a lock, because the harness requires each thread to start by
/// taking a registered lock.
fn replies(world: &World, callers: &[&'static str], wait: Wait) {
    let (node, mut senders) = (world.node(NodeSpec::new(1, 1)), Vec::new());
    for (number, name) in callers.iter().enumerate() {
        let reply = (number > 0 || world.choose([true, false])).then_some(number);
        let (sender, receiver) = promise();
        senders.push((sender, reply));
        world.thread_with(&node, name, move |world, node, outside| {
            node.monitor().disturb(outside);
            assert_eq!(wait(world, receiver, outside), reply);
            world.reached(reply.map_or("the process did not reply", |_| "answered"));
        });
    }
    world.thread_with(&node, "keeper", |_, node, outside| {
        node.stop(outside, Stopped::Shutdown);
        for (sender, reply) in senders {
            if let Some(reply) = reply {
                sender.fulfill(outside, reply);
            }
        }
    });
}

fn leader(world: &World) {
    let node = world.node(NodeSpec::new(1, 3));
    world.thread_with(&node, "task", |world, node, outside| {
        let seen = node.watch(outside, WaitCondition::Leader);
        let Ok(seen) = block_on(world, seen).expect("every wait has a result") else {
            return world.reached("the node stopped");
        };
        assert_eq!(seen.leader, Some(NodeId(2)), "a leader was awaited");
        world.reached("saw the leader");
    });
    world.receive(&node, "receiver", [heartbeat(2, 1, 1)]);
    world.thread_with(&node, "stopper", |_, node, outside| {
        node.stop(outside, Stopped::Shutdown);
    });
}
