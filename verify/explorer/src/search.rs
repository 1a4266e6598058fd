//! A parallel breadth-first search of the state space. States that differ only by a permutation of
//! the node IDs count as one (symmetry reduction). A state's *name* is its canonical hash.
//!
//! The states at each depth are processed in batches (*blocks*), and each block in two phases.
//! First the workers compute the successors of the block's states, without changing the visited
//! set. Then each shard of the visited set is updated by one worker, in an order that does not
//! depend on timing. The state counts and the shortest path to a failure are therefore the same in
//! every run.

mod names;
mod opening;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use biglock_verify_report::diagram::Diagram;

use super::canonical_name::MAX_NODES;
use super::event::{Action, Event};
use super::hash_tables::NameSet;
use super::interner::{Cache, Interner, locked};
use super::invariants::{Committed, GOALS, History, Transition};
use super::machine::{self, Machine};
use super::recovery;
use super::replica::Replica;
use super::setup::Setup;
use super::{Bounds, Order, counterexample};

/// The number of shards in the set of visited states.
const PARTS: usize = 64;
/// How many states are expanded before their successors are added to the visited set.
const BLOCK: usize = 1 << 15;
/// The number of states that a worker takes at a time.
const SHARE: usize = 64;
/// A search that finds more states than this stops and is reported as incomplete. Most machines run
/// out of memory before they reach this limit.
const MAX_STATES: usize = 150_000_000;

/// One state of the whole cluster. Its parts are stored in the [`Interner`], and referred to by ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// The interned ID of each node's state.
    pub nodes: [u32; MAX_NODES],
    /// The interned ID of the `History`: committed entries, pending reads and event counts.
    pub history: u32,
    /// The interned ID of the abstract Raft specification's state. This field is ignored when
    /// deduplicating states, because it records history and so depends on the path taken.
    pub cluster: u32,
    /// The interned IDs of the messages in the network, in the order in which they were first sent.
    pub messages: Arc<[u32]>,
}

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Found {
    /// The number of states found. States that differ only by a permutation of node IDs count once.
    pub states: u64,
    /// The number of state transitions that were explored.
    pub steps: u64,
    /// The number of steps to the farthest state.
    pub depth: u64,
    /// Whether all states were visited.
    pub exhausted: bool,
    /// How many steps reached each goal.
    pub goals: BTreeMap<&'static str, u64>,
    /// Four counts, in this order: distinct node states, distinct messages, distinct histories, and
    /// cached states that passed the recovery check.
    pub sizes: [u64; 4],
    /// The counterexample, if the search found a property violation.
    pub broken: Option<Broken>,
    /// The shortest path to the goal that was passed to `search_for`, if the search reached it.
    pub reached: Option<Diagram>,
}

/// A counterexample: a violated property and the shortest path to it.
#[derive(Clone, Debug)]
pub struct Broken {
    /// A description of the violated property.
    pub message: String,
    /// The length of the path.
    pub steps: u64,
    /// The diagram of the path.
    pub diagram: Diagram,
}

/// A successor state that has not yet been deduplicated and added to the visited set.
#[derive(Clone, Copy)]
struct Candidate {
    name: u128,
    parent: u32,
    nth: u32,
    action: Action,
}

/// The parts of a `State` that a step replaces, as interned IDs: the state of the node that took
/// the step, the history, and the specification's state.
struct Next {
    node: u32,
    history: u32,
    cluster: u32,
}

struct Worker<'a> {
    cache: Cache<'a>,
    parts: Vec<Vec<Candidate>>,
    goals: Vec<u64>,
    steps: u64,
    /// The index in `GOALS` of the goal at which the search should stop, if any.
    wanted: Option<usize>,
    /// Set when this worker finds a reason to stop the search. The tuple holds:
    /// - the index of the state that was being expanded,
    /// - the 1-based index of the action taken, or 0 if the cluster failed to recover from that
    ///   state,
    /// - the actions that lead from that state to the failure or goal, and
    /// - the reason to stop.
    end: Option<(u32, u32, Vec<Action>, End)>,
    actions: Vec<Action>,
    /// The effect of the current step on the network.
    wire: Wire,
}

/// What ends a search before all states are visited.
enum End {
    /// A property was violated.
    Broken(String),
    /// The goal that was passed to `search_for` was reached.
    Reached(&'static str),
}

/// The effect of a step on the network.
#[derive(Default)]
struct Wire {
    /// The IDs of the messages that the step adds to the network.
    fresh: Vec<u32>,
    /// The IDs of the messages that the step removes, because they will not be delivered again.
    dead: Vec<u32>,
}

/// Explores the state space of this configuration on `threads` threads. `progress` receives the
/// number of states so far.
pub fn search(order: &'static Order, threads: usize, progress: impl Fn(u64)) -> Found {
    run(Interner::new(order), None, threads, progress)
}

/// Like [`search()`], but stops at the first step that reaches the situation named `goal`, such as
/// "a split vote".
pub fn search_for(
    order: &'static Order,
    goal: &str,
    threads: usize,
    progress: impl Fn(u64),
) -> Found {
    let wanted = GOALS.iter().position(|known| *known == goal);
    run(Interner::new(order), wanted, threads, progress)
}

/// Like `search`, but without symmetry reduction, so that a test can compare the results with and
/// without the reduction.
#[cfg(test)]
pub(super) fn search_without_renaming(
    order: &'static Order,
    threads: usize,
    progress: impl Fn(u64),
) -> Found {
    let mut interner = Interner::new(order);
    interner.renamings.truncate(1);
    run(interner, None, threads, progress)
}

fn run(
    mut interner: Interner,
    wanted: Option<usize>,
    threads: usize,
    progress: impl Fn(u64),
) -> Found {
    let order = interner.order;
    if let Some(neighbour) = interner.setup.and_then(|setup| setup.neighbour) {
        interner.strays = opening::messages_of(neighbour);
    }
    let mut workers: Vec<Worker<'_>> = (0..threads.max(1))
        .map(|_| Worker::new(&interner, wanted))
        .collect();
    let opening = workers[0].open();
    workers[0].end = opening
        .broken
        .map(|why| (0, 1, Vec::new(), End::Broken(why)));
    let first = opening.state;
    let mut seen: Vec<NameSet> = (0..PARTS).map(|_| NameSet::default()).collect();
    let settled: Vec<Mutex<NameSet>> = (0..PARTS).map(|_| Mutex::default()).collect();
    let name = workers[0].cache.name_of(&first);
    seen[part(name)].insert(name);
    // For each state: (index of its parent state, 1-based index of the action taken in the parent).
    let mut parents: Vec<(u32, u32)> = vec![(0, 0)];
    let mut level = vec![first];
    let (mut depth, mut exhausted, mut broken, mut reached) = (0, true, None, None);
    'search: loop {
        let base = parents.len() - level.len();
        let mut next = Vec::new();
        for (nth, block) in level.chunks(BLOCK).enumerate() {
            let from = base + nth * BLOCK;
            expand(&mut workers, block, from, &seen, &settled);
            let mut all: Vec<_> = workers.iter_mut().filter_map(|w| w.end.take()).collect();
            all.sort_by_key(|&(state, nth, _, _)| (state, nth));
            if let Some((state, nth, rest, end)) = all.into_iter().next() {
                let mut path = workers[0].path(&parents, state);
                let quiet = (nth == 0).then_some(path.len());
                path.extend(rest);
                workers[0].cache.refresh();
                let cache = &mut workers[0].cache;
                match end {
                    End::Broken(message) => {
                        broken = Some(Broken {
                            message: counterexample::rename(&message),
                            steps: path.len() as u64,
                            diagram: counterexample::diagram(cache, &path, quiet, &message),
                        });
                    }
                    End::Reached(goal) => {
                        let diagram = counterexample::diagram(cache, &path, quiet, "");
                        reached = Some(diagram.reaching(goal));
                    }
                }
                break 'search;
            }
            for (state, path) in collect(&mut workers, block, from, &mut seen) {
                next.push(state);
                parents.push(path);
            }
            progress(parents.len() as u64);
            if parents.len() > MAX_STATES {
                exhausted = false;
                break 'search;
            }
        }
        if next.is_empty() {
            break;
        }
        depth += 1;
        interner.keep_clusters(next.iter_mut().map(|state| &mut state.cluster));
        for worker in &mut workers {
            worker.cache.forget_clusters();
        }
        level = next;
    }
    let goal = |(nth, &goal): (usize, &&'static str)| {
        let times = workers.iter().map(|worker| worker.goals[nth]).sum();
        (goal, times)
    };
    let goals = GOALS.iter().enumerate().map(goal);
    let (nodes, messages, histories) = interner.sizes();
    let settled = settled.iter().map(|part| locked(part).len()).sum();
    Found {
        states: parents.len() as u64,
        steps: workers.iter().map(|worker| worker.steps).sum(),
        depth,
        exhausted: exhausted && broken.is_none() && reached.is_none(),
        goals: goals
            .filter(|(goal, _)| order.goals.contains(goal))
            .collect(),
        sizes: [nodes, messages, histories, settled].map(|many| many as u64),
        broken,
        reached,
    }
}

pub(super) fn part(name: u128) -> usize {
    (name >> 64) as usize % PARTS
}

/// Computes the successors of the states in `block` in parallel. Each worker buffers the successors
/// that it finds, until `collect` adds them to the visited set.
fn expand(
    workers: &mut [Worker<'_>],
    block: &[State],
    from: usize,
    seen: &[NameSet],
    settled: &[Mutex<NameSet>],
) {
    let taken = AtomicUsize::new(0);
    thread::scope(|scope| {
        for worker in workers {
            let taken = &taken;
            scope.spawn(move || {
                worker.cache.refresh();
                loop {
                    let begin = taken.fetch_add(SHARE, Ordering::Relaxed);
                    if begin >= block.len() {
                        return;
                    }
                    let end = block.len().min(begin + SHARE);
                    for (nth, state) in block[begin..end].iter().enumerate() {
                        let number = (from + begin + nth) as u32;
                        worker.expand(state, number, seen, settled);
                    }
                }
            });
        }
    });
}

/// Adds the successors that `expand` computed for `block` to the visited set. Returns each new
/// state with the index of its parent state and the index of the action taken in the parent.
fn collect(
    workers: &mut [Worker<'_>],
    block: &[State],
    from: usize,
    seen: &mut [NameSet],
) -> Vec<(State, (u32, u32))> {
    let mut parts: Vec<Vec<Candidate>> = vec![Vec::new(); PARTS];
    for worker in workers.iter_mut() {
        for (all, its) in parts.iter_mut().zip(&mut worker.parts) {
            all.append(its);
        }
    }
    let work: Vec<_> = parts.into_iter().zip(seen).enumerate().collect();
    let work = Mutex::new(work);
    let done = Mutex::new(BTreeMap::new());
    thread::scope(|scope| {
        for worker in workers {
            let (work, done) = (&work, &done);
            scope.spawn(move || {
                worker.cache.refresh();
                loop {
                    let Some((nth, (mut all, seen))) = locked(work).pop() else {
                        return;
                    };
                    all.sort_unstable_by_key(|c| (c.name, c.parent, c.nth));
                    let mut new = Vec::new();
                    for candidate in all {
                        if seen.insert(candidate.name) {
                            let parent = &block[candidate.parent as usize - from];
                            let state = worker.follow(parent, candidate.action);
                            new.push((state, (candidate.parent, candidate.nth)));
                        }
                    }
                    locked(done).insert(nth, new);
                }
            });
        }
    });
    let done = done.into_inner().unwrap_or_else(PoisonError::into_inner);
    done.into_values().flatten().collect()
}

impl<'a> Worker<'a> {
    fn new(interner: &'a Interner, wanted: Option<usize>) -> Worker<'a> {
        Worker {
            cache: Cache::new(interner),
            parts: vec![Vec::new(); PARTS],
            goals: vec![0; GOALS.len()],
            steps: 0,
            wanted,
            end: None,
            actions: Vec::new(),
            wire: Wire::default(),
        }
    }

    fn expand(&mut self, state: &State, number: u32, seen: &[NameSet], settled: &[Mutex<NameSet>]) {
        if self.end.is_some() {
            return;
        }
        let mut actions = std::mem::take(&mut self.actions);
        self.cache.actions(state, &mut actions);
        let sums = self.cache.sums(state);
        if let Err((wrong, steps)) = recovery::check(&mut self.cache, state, settled) {
            self.end = Some((number, 0, steps, End::Broken(wrong)));
        }
        for (nth, &action) in (1..).zip(&actions) {
            match self.cache.go(state, action, &mut self.wire) {
                Err(message) => {
                    let end = End::Broken(message);
                    self.end.get_or_insert((number, nth, vec![action], end));
                    break;
                }
                Ok((next, reached)) => {
                    let mut left = reached;
                    while left != 0 {
                        self.goals[left.trailing_zeros() as usize] += 1;
                        left &= left - 1;
                    }
                    if let Some(goal) = self.wanted.filter(|goal| reached >> goal & 1 == 1) {
                        let end = End::Reached(GOALS[goal]);
                        self.end.get_or_insert((number, nth, vec![action], end));
                        break;
                    }
                    let Some(next) = next else { continue };
                    self.steps += 1;
                    let old = state.nodes[usize::from(action.node)];
                    let name = self.cache.name(&sums, old, &next, &self.wire);
                    let part = part(name);
                    if !seen[part].contains(name) {
                        self.parts[part].push(Candidate {
                            name,
                            parent: number,
                            nth,
                            action,
                        });
                    }
                }
            }
        }
        self.actions = actions;
    }

    /// Builds the successor of `state` for an action that has already passed the checks.
    fn follow(&mut self, state: &State, action: Action) -> State {
        let next = self.cache.go(state, action, &mut self.wire);
        let Ok((Some(next), _)) = next else {
            unreachable!("it was judged before, and is the same every time");
        };
        let mut new = state.clone();
        new.nodes[usize::from(action.node)] = next.node;
        new.history = next.history;
        new.cluster = next.cluster;
        let Wire { fresh, dead } = &self.wire;
        if !fresh.is_empty() || !dead.is_empty() {
            let kept = state
                .messages
                .iter()
                .filter(|message| !dead.contains(message));
            new.messages = kept.chain(fresh).copied().collect();
        }
        new
    }

    /// Reconstructs the actions that lead from the initial state to the state with this index.
    fn path(&mut self, parents: &[(u32, u32)], state: u32) -> Vec<Action> {
        let mut chosen = Vec::new();
        let mut at = state;
        while at != 0 {
            let (parent, nth) = parents[at as usize];
            chosen.push(nth);
            at = parent;
        }
        let opening::Opening {
            mut state,
            mut path,
            ..
        } = self.open();
        let mut actions = Vec::new();
        for nth in chosen.into_iter().rev() {
            self.cache.actions(&state, &mut actions);
            let action = actions[nth as usize - 1];
            state = self.follow(&state, action);
            path.push(action);
        }
        path
    }
}

/// For each permutation of the node IDs, the sum of a state's node hashes and message hashes. Using
/// a sum makes a successor state cheap to hash: subtract the hash of each part that the step
/// removed, and add the hash of each part that it created.
type Sums = Vec<u128>;

impl Cache<'_> {
    /// The initial state.
    pub(super) fn beginning(&mut self) -> State {
        let order = self.interner.order;
        let mut nodes = [0; MAX_NODES];
        let mut history = History::default();
        for (nth, node) in nodes.iter_mut().enumerate().take(order.nodes) {
            let disk = machine::first_disk(order, nth);
            *node = self.add_node(Machine::start(order, nth, disk, 0));
        }
        let first = &self.node(nodes[0]).value;
        for index in 1..=order.committed as u64 {
            let entry = first.entry(index).expect("what is committed is there");
            let log = first.machine.raft.log();
            let last = history.committed.last();
            let mut state = last.map_or_else(Replica::new, |c| c.state.clone());
            state.apply(log, index, index).expect("it begins well");
            let by = entry.0;
            history.committed.push(Committed { entry, by, state });
        }
        State {
            nodes,
            cluster: self.add_beginning(&nodes[..order.nodes]),
            history: self.add_history(history),
            messages: Arc::from([]),
        }
    }

    /// All actions that are possible in a state.
    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.clear();
        let order = self.interner.order;
        let used = &self.history(state.history).value.used;
        let Bounds {
            terms,
            campaigns,
            proposals,
            calls,
            beats,
            give_ups,
            crashes,
            snapshots,
            changes,
            transfers,
            reads,
            retries,
            wrong_reports,
        } = order.bounds;
        for nth in 0..order.nodes as u8 {
            let node = &self.node(state.nodes[usize::from(nth)]).value;
            let mut may = |event: Event, it_may: bool| {
                if it_may {
                    actions.push(Action { node: nth, event });
                }
            };
            may(
                Event::Campaign,
                used.campaigns < campaigns && node.term.0 < u64::from(terms) && node.may_campaign,
            );
            may(Event::Written, node.writes);
            may(Event::Count, order.slow_count && node.has_won);
            may(Event::Crash(false), used.crashes < crashes);
            may(Event::Crash(true), used.crashes < crashes && node.writes);
            may(
                Event::Snapshot,
                used.snapshots < snapshots && node.could_snapshot,
            );
            may(
                Event::Read,
                used.reads < reads && (node.leads || order.read_anywhere),
            );
            may(Event::Retry, used.retries < retries && node.retries);
            may(
                Event::WrongReport,
                used.wrong_reports < wrong_reports && node.asks_for_leader,
            );
            if !node.leads {
                continue;
            }
            may(Event::Beat, node.beats < beats);
            may(Event::Propose, used.proposals < proposals);
            may(Event::Call, used.calls < calls);
            let waits = order.check_quorum || node.transfers;
            may(Event::GiveUp, used.give_ups < give_ups && waits);
            if used.changes < changes {
                for change in 0..self.changes() {
                    may(Event::Change(change), true);
                }
            }
            if used.transfers < transfers {
                for to in (0..order.nodes as u8).filter(|&to| to != nth) {
                    may(Event::Transfer(to), true);
                }
            }
        }
        let late = order.pre_vote || order.check_quorum;
        for &number in state.messages.iter() {
            let summary = &self.message(number).value;
            if !order.noise && summary.is_noise(&self.node(state.nodes[summary.to]).value, order) {
                continue;
            }
            let node = summary.to as u8;
            let event = Event::Receive(number, false);
            actions.push(Action { node, event });
            if late && summary.asks_for_vote {
                let event = Event::Receive(number, true);
                actions.push(Action { node, event });
            }
        }
        if let Some(setup) = self.interner.setup {
            self.adapt(setup, state, actions);
        }
    }

    /// Applies and checks an action. Returns what changed (`None` if nothing did) and the bit set
    /// of goals reached. Fills `wire` with the messages to add to and remove from the network.
    fn go(
        &mut self,
        state: &State,
        action: Action,
        wire: &mut Wire,
    ) -> Result<(Option<Next>, u64), String> {
        let node = state.nodes[usize::from(action.node)];
        let number = self.step(node, action.event);
        let outcome = self.outcome(number);
        if let Some(broken) = &outcome.broken {
            return Err(broken.clone());
        }
        let order = self.interner.order;
        let Wire { fresh, dead } = wire;
        fresh.clear();
        dead.clear();
        let sent = outcome.sent.iter().copied();
        fresh.extend(sent.filter(|&message| {
            let summary = &self.message(message).value;
            let receiver = &self.node(state.nodes[summary.to]).value;
            let absent = |setup: &Setup| setup.absent.contains(&(summary.to as u8));
            !(self.interner.setup.is_some_and(absent)
                || state.messages.contains(&message)
                || summary.is_dead(receiver, order))
        }));
        if outcome.next != node {
            let new = &self.node(outcome.next).value;
            dead.extend(state.messages.iter().filter(|&&message| {
                let summary = &self.message(message).value;
                summary.to == usize::from(action.node) && summary.is_dead(new, order)
            }));
        }
        if let Event::Receive(message, _) = action.event
            && self.message(message).value.asks_to_read
        {
            dead.push(message);
        }
        if outcome.next == node && fresh.is_empty() && outcome.answers.is_empty() {
            return Ok((None, outcome.reached));
        }
        let cluster = self.refine(state.cluster, number)?;
        let outcome = self.outcome(number);
        let (history, reached) = {
            let mut others = [&self.node(node).value; MAX_NODES];
            let mut many = 0;
            for (nth, &other) in state.nodes[..self.interner.order.nodes].iter().enumerate() {
                if nth != usize::from(action.node) {
                    others[many] = &self.node(other).value;
                    many += 1;
                }
            }
            let transition = Transition {
                action,
                old: &self.node(node).value,
                new: &self.node(outcome.next).value,
                outcome,
                others: &others[..many],
                told: &|message| &self.message(message).value,
                fresh,
                history: &self.history(state.history).value,
            };
            let (history, reached) = transition.judge()?;
            let leases = self
                .interner
                .setup
                .map_or(Ok(0), |setup| transition.leases(setup))?;
            (history, reached | leases)
        };
        let reached = reached | outcome.reached;
        let node = outcome.next;
        let history = match history {
            Some(history) => self.add_history(history),
            None => state.history,
        };
        let next = Next {
            node,
            history,
            cluster,
        };
        Ok((Some(next), reached))
    }
}
