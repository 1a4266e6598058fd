//! Requires that an operation which releases the lock and takes it again appears atomic.
//!
//! That is what one big lock promises, so these models need no knowledge of any particular mistake.
//! Each operation first runs alone. If it has a *split*, which is a gap between two of its critical
//! sections without I/O, every other operation then runs in that gap. The outcome must be that of a
//! *serial order*, in which the other operation comes before it, after it, or during its I/O.
//!
//! The other operation is never interrupted. It runs either alone, or with all the work that it
//! causes in the cluster, so that a whole commit or election can fall into the gap.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::task::Wake;

use biglock::lock::Step;
use biglock::raft::{Body, ExpectedIdentity, Raft, StepContext};
use biglock::{Outside, Time};

use super::calls::{CALLS, Call, Ends};
use super::events::{EVENTS, Event, Kind, Ready};
use super::scene::{Effect, Scene};
use super::states::State;
use crate::harness::locked;
use crate::history::Event as Observed;
use crate::world::{Cluster, HEARTBEAT, Task, World, message};

pub(super) const COMPARED: &str = "a split is compared with the serial orders";

#[derive(Clone, Copy)]
enum Operation {
    Call(&'static Call),
    Event(&'static Event),
    /// A duplicate of the leader's last heartbeat arrives.
    LateHeartbeat,
}

/// A moment at which the second operation can run: before, between or after the critical sections
/// of the first.
#[derive(Clone, Copy, Default)]
struct Gap {
    is_split: bool,
    /// Whether the first operation has sent a message. The second could be a consequence of it, and
    /// so must not take effect first.
    has_sent: bool,
}

/// What a split and a serial order must agree on, once the node has no more work.
#[derive(Default)]
struct Outcome {
    /// Pairs such as ("the role", "leader").
    facts: BTreeMap<&'static str, String>,
    /// The network may lose messages, so a serial order may send more than these.
    sent: BTreeSet<String>,
}

/// What the earlier executions of a case have found.
#[derive(Default)]
struct Findings {
    gaps: Vec<Gap>,
    /// The outcome of each serial order, by the number of its gap.
    serial: BTreeMap<usize, Outcome>,
}

thread_local! {
    /// Whether the first operation has a split when it runs alone.
    static IS_SPLIT: Cell<bool> = const { Cell::new(false) };
    static FINDINGS: RefCell<Findings> = RefCell::default();
}

/// What the current execution has seen of the node.
#[derive(Default)]
struct Trace {
    is_in_first: bool,
    /// The thread of the first operation. Callers that it wakes run on other ones.
    thread: Option<&'static str>,
    has_ended_step: bool,
    gaps: Vec<Gap>,
    outcome: Outcome,
    tasks: Vec<Arc<Task>>,
}

/// An operation that can begin now.
type Action = Box<dyn FnOnce(&Mutex<Cluster>) + Send>;

fn operations() -> impl Iterator<Item = Operation> {
    // These run on one thread, so none may sleep. The other models race stops and faults.
    let events = EVENTS.iter().filter(|event| match event.kind {
        Kind::Sleep(_) => false,
        Kind::Act(_) => event.effect != Effect::Fault || event.name == "election timer",
        _ => true,
    });
    let calls = (CALLS.iter()).filter(|call| !call.always_blocks() && call.ends != Ends::AtGoal);
    (events.map(Operation::Event)).chain(calls.map(Operation::Call))
}

/// Runs one execution. The choices are in an order that lets it rely on the earlier executions.
pub(super) fn check(world: &World, states: &[&'static State]) {
    let (state, first) = (*world.choose(states), world.choose(operations()));
    if world.choose([true, false]) {
        let gaps = run(world, state, first, None).map(|(gaps, _)| gaps);
        return IS_SPLIT.set(gaps.iter().flatten().any(|gap| gap.is_split));
    }
    if !IS_SPLIT.get() {
        return;
    }
    let late = state.has_lost_leader().then_some(Operation::LateHeartbeat);
    let second = world.choose(late.into_iter().chain(operations()));
    let settles = world.choose([false, true]);
    let run_at = |gap| run(world, state, first, Some((second, gap, settles)));
    if world.choose([true, false]) {
        let (gaps, last) = run_at(usize::MAX).unwrap_or_default();
        let serial = [(usize::MAX, last)].into();
        return FINDINGS.set(Findings { gaps, serial });
    }
    let mut gaps = Vec::from_iter(
        FINDINGS
            .with_borrow(|it| it.gaps.clone())
            .into_iter()
            .zip(0..),
    );
    if !gaps.iter().any(|(gap, _)| gap.is_split) {
        return;
    }
    gaps.sort_by_key(|(gap, _)| gap.is_split);
    let (gap, at) = world.choose(gaps);
    let (_, outcome) = run_at(at).expect("the set-up is deterministic");
    if !gap.is_split {
        return FINDINGS.with_borrow_mut(|it| drop(it.serial.insert(at, outcome)));
    }
    world.reached(COMPARED);
    let differences = FINDINGS.with_borrow(|it| {
        let orders = it.serial.iter();
        let orders = orders.filter(|(other, _)| !gap.has_sent || **other > at);
        Vec::from_iter(orders.map(|(_, serial)| outcome.differences(serial)))
    });
    assert!(
        differences.iter().any(String::is_empty),
        "no serial order explains this race of {} with {}. Compared with one order, {}",
        first.name(),
        second.name(),
        differences.join(". Compared with another, ")
    );
}

/// Runs `first`, and returns its gaps and the outcome. `second` is another operation, the number of
/// the gap in which it runs, and whether the cluster then works until it is idle. Returns `None` if
/// an operation cannot occur in this state.
fn run(
    world: &World,
    state: &'static State,
    first: Operation,
    second: Option<(Operation, usize, bool)>,
) -> Option<(Vec<Gap>, Outcome)> {
    let mut heartbeat = None;
    let (mut cluster, scene) = state.set_up_after(world, |cluster| {
        if state.has_lost_leader() {
            let find = |cluster: &Cluster| cluster.find_message(state.node, "AppendEntries");
            cluster.tick(HEARTBEAT);
            cluster.work_until(|cluster| find(cluster).is_some());
            heartbeat = find(cluster).map(|place| Ready::Message(cluster.copy_message(place)));
            cluster.settle();
        }
    });
    let trace = Arc::new(Mutex::new(Trace::default()));
    let mut prepare = |operation: Operation, is_second| {
        let ready = match operation {
            Operation::Call(call) => return Some(caller(call, &scene, &trace, is_second)),
            Operation::Event(event) => event.prepare(&mut cluster, &scene),
            Operation::LateHeartbeat => heartbeat.take(),
        };
        Some(event(ready?, scene.clone()))
    };
    let begin = prepare(first, false)?;
    let (other, at, settles) = match second {
        Some((second, at, settles)) => (Some(prepare(second, true)?), at, settles),
        None => (None, usize::MAX, false),
    };
    let cluster = Arc::new(Mutex::new(cluster));
    let (other, there) = (Mutex::new(other), cluster.clone());
    let interrupt = Arc::new(move || {
        let Some(other) = locked(&other).take() else {
            return;
        };
        other(&there);
        if settles {
            settle(&mut locked(&there), state.node);
        }
    });
    observe(&scene, &trace, (at, Arc::downgrade(&interrupt)));

    world.run.forget();
    world.explore();
    world.reached(first.name());
    if at == 0 {
        interrupt();
    }
    locked(&trace).is_in_first = true;
    begin(&cluster);
    locked(&trace).is_in_first = false;
    interrupt();
    // The diagram of a failure ends with the two operations.
    world.run.unseen(move || {
        if !settles {
            locked(&cluster).connect_only(state.node, &[]);
        }
        settle(&mut locked(&cluster), state.node);
        let Trace {
            gaps,
            mut outcome,
            tasks,
            ..
        } = std::mem::take(&mut *locked(&trace));
        let (monitor, outside) = (
            scene.member.node.internals().monitor(),
            &mut Outside::caller(),
        );
        monitor.enter(outside, "read the state", |section| {
            outcome.add_state(&section.raft, section.now(), scene.far);
        });
        // An open call and its node refer to each other, until the node stops.
        tasks.iter().for_each(|task| task.pause());
        let _any_reason = scene.member.node.shutdown();
        drop(interrupt);
        Some((gaps, outcome))
    })
}

fn settle(cluster: &mut Cluster, node: u64) {
    cluster.follow_clock(node);
    cluster.refresh();
    cluster.work_until(|_| false);
}

fn caller(
    call: &'static Call,
    scene: &Arc<Scene>,
    trace: &Arc<Mutex<Trace>>,
    is_second: bool,
) -> Action {
    let topic = ["the first call", "the second call"][usize::from(is_second)];
    let there = Arc::downgrade(trace);
    let side = call.side(scene, is_second, move |_, result| {
        let result = result.map_or_else(|why| format!("refused ({why})"), |()| "done".into());
        let trace = there.upgrade().expect("the call is paused at the end");
        locked(&trace).outcome.facts.insert(topic, result);
    });
    let mut trace = locked(trace);
    trace.outcome.facts.insert(topic, "pending".into());
    trace.tasks.push(side.task.clone());
    Box::new(move |_| side.task.wake())
}

fn event(ready: Ready, scene: Arc<Scene>) -> Action {
    Box::new(move |cluster| {
        locked(cluster).refresh();
        match ready {
            // The other operation has taken this thread's work away.
            Ready::Iteration(thread) if !locked(cluster).has_work(scene.member.id, thread) => {
                scene.member.release(thread);
            }
            _ => ready.happen(&scene),
        }
    })
}

/// Records the node's messages and the gaps of the first operation, and calls `interrupt` in gap
/// number `at`.
fn observe(
    scene: &Scene,
    trace: &Arc<Mutex<Trace>>,
    (at, interrupt): (usize, Weak<impl Fn() + Send + Sync + 'static>),
) {
    let (id, trace, there) = (scene.member.id, trace.clone(), trace.clone());
    scene.member.host.fail_if(Box::new(move |what, _| {
        let mut trace = locked(&there);
        trace.has_ended_step |= trace.is_in_first && what != "sends";
        false
    }));
    scene.world.run.listen(move |event| {
        let mut seen = locked(&trace);
        match &event {
            Observed::Sent { message, .. } if message.from.0 == id => {
                let (kind, term, to) = (message.body.name(), message.term, message.to);
                let sent = format!("{kind} of {term} to {to}");
                seen.outcome.sent.insert(sent);
            }
            Observed::Section {
                thread,
                section,
                step: Step::Wants,
                ..
            } if seen.is_in_first && seen.thread.get_or_insert(thread) == thread => {
                // An entry without a command is applied without I/O. And a membership change need
                // not be atomic with its wait for a leader that is ready.
                let follows_io = seen.has_ended_step || *section == "finish applying";
                seen.has_ended_step = *section == "watch for a change";
                let gap = Gap {
                    is_split: !seen.gaps.is_empty() && !follows_io,
                    has_sent: !seen.outcome.sent.is_empty(),
                };
                seen.gaps.push(gap);
                if at > 0 && seen.gaps.len() == at.saturating_add(1) {
                    seen.is_in_first = false;
                    drop(seen);
                    interrupt.upgrade().inspect(|interrupt| interrupt());
                }
            }
            _ => {}
        }
        event
    });
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Operation::Call(call) => call.name,
            Operation::Event(event) => event.name,
            Operation::LateHeartbeat => "a late heartbeat",
        }
    }
}

impl Outcome {
    /// Adds the state that decides what the node does next. Flow control, metrics and random
    /// numbers are left out, because a harmless extra critical section can change them.
    fn add_state(&mut self, raft: &Raft, now: Time, rival: u64) {
        // The promises to a leader are private, so see how copies of the protocol behave.
        let (at, mut reader, mut voter) =
            (StepContext { now, random: 0 }, raft.clone(), raft.clone());
        let has_lease = reader.read(at).is_ok() && !reader.take_reads().is_empty();
        let (last, handed_over) = (raft.log().last(), false);
        let (cluster, folder) = (raft.cluster_id(), None);
        let body = Body::Addressed {
            to: ExpectedIdentity { cluster, folder },
            request: Box::new(Body::RequestVote { last, handed_over }),
        };
        voter.receive(at, message(rival, raft.id().0, raft.term().0 + 1, body));
        let is_protected = voter.term() == raft.term();
        let entries = raft.log().iter().map(|(_, it)| (it.term, &it.payload));
        let followers = raft.members().ids().filter_map(|id| raft.follower(id));
        let matched = Vec::from_iter(followers.map(|follower| follower.matched));
        let indexes = [raft.commit(), raft.applied(), raft.durable_log()];
        let snapshot = raft.snapshot().map(|snapshot| snapshot.last);
        self.facts.extend([
            ("the role", raft.role().kind().to_string()),
            ("the term and vote", format!("{:?}", raft.hard_state())),
            ("the leader", format!("{:?}", raft.leader())),
            ("the tally", format!("{:?}", raft.role().tally())),
            ("the deadline", format!("{:?}", raft.election_deadline())),
            ("the crash verdict", raft.leader_has_ended().to_string()),
            ("the leader's protection", is_protected.to_string()),
            ("the lease", has_lease.to_string()),
            ("the successor", format!("{:?}", raft.transferring_to())),
            ("the member list", format!("{:?}", raft.members())),
            ("the log", format!("{:?}", Vec::from_iter(entries))),
            ("the log's progress", format!("{indexes:?}")),
            ("the followers' progress", format!("{matched:?}")),
            ("the snapshot", format!("{snapshot:?}")),
        ]);
    }

    /// How this outcome differs from `serial`, in words.
    fn differences(&self, serial: &Outcome) -> String {
        let facts = self.facts.iter().filter_map(|(topic, found)| {
            let expected = &serial.facts[topic];
            let is_long = found.len() + expected.len() > 60;
            (found != expected).then(|| {
                if is_long {
                    format!("{topic} is different")
                } else {
                    format!("{topic} is {found} instead of {expected}")
                }
            })
        });
        let surplus = self.sent.difference(&serial.sent);
        let surplus = surplus.map(|sent| format!("the node also sends {sent}"));
        Vec::from_iter(facts.chain(surplus)).join("; ")
    }
}
