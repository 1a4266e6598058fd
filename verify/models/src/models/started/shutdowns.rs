//! Races two calls of `Node::shutdown` on a node that has threads to join.
//!
//! Loom cannot run all six node threads in addition to two callers, so each search spawns only one
//! node thread. The second call comes from another application thread, or from a proposal's
//! callback. It can also be `wait_until_stopped`.

use std::sync::{Arc, Mutex, OnceLock};

use biglock::lock::sync::set_spawn_filter;
use biglock::{Node, NodeId, Stopped};
use loom::thread::{self, Thread};

use super::STARTED;
use crate::checker;
use crate::harness::{BarrierLock, Model, Start, locked};
use crate::scenario::CALLER;
use crate::world::{Cluster, Failure, Host, THREADS, World};

pub const MODELS: &[Model] = &[Model {
    name: "started-two-shutdowns",
    property: "two concurrent shutdowns agree on the result, and return once the threads are joined and the storage is released",
    threads: 3,
    goals: &[
        "a callback returns before the cleanup",
        "a shutdown on the apply thread",
        "both report a failure",
    ],
    start: Start::Free,
    body: two_shutdowns,
    ..STARTED
}];

const SECOND_CALLER: &str = "second caller";

/// The state shared by the two callers of `shutdown`. Loom does not track accesses to this state,
/// so they add no interleavings.
struct Race {
    world: World,
    host: Host,
    node: OnceLock<Node>,
    results: Mutex<Vec<Result<(), Stopped>>>,
    /// The main thread, while it waits for the second call.
    parked: Mutex<Option<Thread>>,
}

type Method = fn(&Node) -> Result<(), Stopped>;

fn wait_until_stopped(node: &Node) -> Result<(), Stopped> {
    match node.wait_until_stopped() {
        Stopped::Shutdown => Ok(()),
        failure => Err(failure),
    }
}

impl Race {
    fn call(&self, method: Method, is_callback: bool) {
        let result = method(self.node.get().expect("the node has started"));
        assert!(self.host.view().stopped, "a node runs after its shutdown");
        // After a failure, `wait_until_stopped` need not wait for a shutdown that has yet to begin.
        if !self.world.released().contains(&"storage") && result.is_ok() {
            assert!(is_callback, "a shutdown returns while the storage is open");
            self.world.reached("a callback returns before the cleanup");
        }
        locked(&self.results).push(result);
        locked(&self.parked).take().iter().for_each(Thread::unpark);
    }

    fn await_both_results(&self) -> Vec<Result<(), Stopped>> {
        if locked(&self.results).len() < 2 {
            *locked(&self.parked) = Some(thread::current());
            thread::park();
        }
        locked(&self.results).clone()
    }
}

fn two_shutdowns(world: &World) {
    let thread = world.choose(THREADS);
    let is_callback = thread == "apply" && world.choose([false, true]);
    // The thread makes little difference to a caller that only waits.
    let only_waits = matches!(thread, "disk" | "apply") && world.choose([false, true]);
    let method: Method = if only_waits {
        wait_until_stopped
    } else {
        Node::shutdown
    };
    let mut cluster = Cluster::led(world, 1);
    let member = cluster.member(1).clone();
    let race = Arc::new(Race {
        world: world.clone(),
        host: member.host.clone(),
        node: OnceLock::new(),
        results: Mutex::default(),
        parked: Mutex::default(),
    });
    let second = race.clone();
    if is_callback {
        let proposed = member.node.propose_then("quit", move |outside, _| {
            if outside.thread() == "apply" {
                second.world.reached("a shutdown on the apply thread");
            }
            second.call(method, true);
        });
        proposed.expect("the node leads");
        start(&mut cluster, thread, &race);
    } else {
        drop(member.node.propose("a"));
        start(&mut cluster, thread, &race);
        checker::spawn(SECOND_CALLER, move || second.call(method, false));
    }

    world.explore();
    race.call(Node::shutdown, false);
    let results = race.await_both_results();
    // A thread cannot join itself, so the apply thread may outlive a shutdown in its callback.
    if !is_callback {
        world.closed(1);
    }
    let released = world.released();
    assert!(
        released.contains(&"storage"),
        "the storage is still open after both shutdowns have returned"
    );
    assert_eq!(
        released,
        ["transport", "storage"],
        "the transport must stop once, before the storage is closed"
    );
    match &results[..] {
        [Ok(()), Ok(())] => {}
        [Err(first), Err(second)]
            if first.to_string() == second.to_string() && member.host.has_failed() =>
        {
            world.reached("both report a failure")
        }
        _ => panic!("two shutdowns of one node return {results:?}"),
    }
}

/// Runs the cluster until the node thread named `thread` has work or the node is idle, and then
/// spawns that thread. If there is work, the model tries both outcomes: success and failure.
fn start(cluster: &mut Cluster, thread: &'static str, race: &Race) {
    let (world, member) = (cluster.world.clone(), cluster.member(1).clone());
    if thread == "snapshot" {
        drop(member.node.snapshot_async().started());
    }
    cluster.refresh();
    let has_work = cluster.work_until(|cluster| cluster.has_work(1, thread));
    if has_work && world.choose([false, true]) {
        let failure = match thread {
            "disk" => Failure::Error,
            _ => Failure::Machine,
        };
        member.host.fail_after(0, failure);
    }
    world.run.forget();
    // The node reports every application thread under the same name, `CALLER`. Restore the real
    // names, so that each thread gets its own column in the counterexample diagram.
    world.run.listen(move |mut event| {
        let current = thread::current();
        let mut names = [SECOND_CALLER, thread].into_iter();
        if *event.thread_mut() == CALLER {
            *event.thread_mut() = names
                .find(|&name| current.name() == Some(name))
                .unwrap_or(CALLER);
        }
        event
    });
    // Hold the node's lock while spawning, so that the new thread stops at its first lock request.
    // If the thread has no work, `settle` then lets it run until it sleeps.
    let threads = world.run.engine(NodeId(1)).expect("the cluster has node 1");
    member.node.internals().hold(Box::new(|| {
        set_spawn_filter(Some(thread));
        race.node
            .get_or_init(|| Node::run(threads).expect("the model gives threads"));
        set_spawn_filter(None);
        checker::yield_now();
    }));
    if !has_work {
        world.settle();
    }
}
