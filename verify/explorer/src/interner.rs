//! Interns node states, messages and histories: each distinct value is stored once and referred to
//! by a numeric ID. Also caches the outcome of each event in each node state, to avoid rerunning
//! it.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::raft::{Body, Change, NodeId};
use biglock::{Entry, Message};
use biglock_spec::Cluster;
use biglock_spec::panics;

use super::canonical_name::{self, FIRST_NODE, MUCH_LATER, Recording, Renaming};
use super::event::{Event, Outcome, bit};
use super::hash_tables::NumberMap;
use super::invariants::History;
use super::machine::{self, Input, Machine, Section};
use super::setup::Setup;
use super::summary::{MessageSummary, NodeSummary};
use super::{Order, orders};

/// The tables that all workers share.
pub struct Interner {
    /// The search configuration.
    pub order: &'static Order,
    /// The permutations of the node IDs that leave the initial state unchanged.
    pub renamings: Vec<Renaming>,
    pub(super) setup: Option<&'static Setup>,
    /// True for a built-in search configuration ([`orders::all`]), and false for a user-defined
    /// one.
    pub(super) is_built_in: bool,
    /// Messages from another cluster, to be misdelivered to the cluster under test. Holds an error
    /// if the other cluster violated a property while producing the messages.
    pub(super) strays: Result<Vec<Message>, String>,
    changes: Vec<Change>,
    nodes: Mutex<Table<NodeSummary>>,
    messages: Mutex<Table<MessageSummary>>,
    histories: Mutex<Table<History>>,
    sections: Mutex<Table<(NodeId, Section)>>,
    clusters: Mutex<Table<Cluster>>,
}

/// Distinct values, indexed by their interned ID. `numbers` maps a value's hash to its ID.
struct Table<T> {
    numbers: BTreeMap<u128, u32>,
    values: Vec<Arc<Interned<T>>>,
}

/// An interned value with its hashes.
pub struct Interned<T> {
    /// The value's hash under each permutation of the node IDs.
    pub names: Vec<u128>,
    /// The value.
    pub value: T,
}

/// Hashes a node's state without permuting the node IDs.
pub fn name_of(machine: &Machine) -> u128 {
    names_of(machine, &[canonical_name::IDENTITY], false)[0]
}

/// Hashes a node's state once for each permutation of the node IDs in `renamings`.
///
/// If `forget` is true, the hashes ignore the sequence numbers of the node's disk writes, which
/// merges more states. Pass true only if every write completes in the step that starts it. A write
/// that stays pending stores its sequence number in the node's state, so two states with the same
/// hash could then lead to states with different hashes.
pub(super) fn names_of(machine: &Machine, renamings: &[Renaming], forget: bool) -> Vec<u128> {
    let Machine {
        raft,
        disk,
        write,
        state,
        files,
        beats,
        lives,
        past,
    } = machine;
    let mut recording = Recording::default();
    raft.hash(&mut recording);
    if forget {
        recording.forget_writes(raft.latest_write().0);
    }
    let entries: Vec<&Entry> = disk.log.iter().map(|(_, entry)| entry).collect();
    (disk.hard_state, &disk.snapshot, &disk.identity, entries).hash(&mut recording);
    (write, state, files, beats, lives, past).hash(&mut recording);
    recording.names(renamings)
}

impl Interner {
    /// Creates empty tables for a search of the configuration `order`.
    pub fn new(order: &'static Order) -> Interner {
        Interner {
            order,
            renamings: renamings(order),
            setup: order.setup(),
            is_built_in: orders::all().any(|known| std::ptr::eq(known, order)),
            strays: Ok(Vec::new()),
            changes: (order.changes)(),
            nodes: Mutex::default(),
            messages: Mutex::default(),
            histories: Mutex::default(),
            sections: Mutex::default(),
            clusters: Mutex::default(),
        }
    }

    /// The numbers of distinct node states, messages and histories.
    pub fn sizes(&self) -> (usize, usize, usize) {
        (
            locked(&self.nodes).values.len(),
            locked(&self.messages).values.len(),
            locked(&self.histories).values.len(),
        )
    }

    /// Saves memory by freeing the specification states (`Cluster`s) whose IDs are not in
    /// `numbers`. Most such states are needed at only one depth of the breadth-first search.
    ///
    /// The remaining states get new IDs, which are written back to `numbers`. Every worker's cache
    /// must then [forget](Cache::forget_clusters) the old IDs.
    pub(super) fn keep_clusters<'a>(&self, numbers: impl Iterator<Item = &'a mut u32>) {
        let mut clusters = locked(&self.clusters);
        let all = std::mem::take(&mut *clusters).values;
        let mut kept = vec![None; all.len()];
        for number in numbers {
            let old = *number as usize;
            *number = *kept[old].get_or_insert_with(|| {
                let cluster = all[old].clone();
                let new = clusters.values.len() as u32;
                clusters.numbers.insert(cluster.names[0], new);
                clusters.values.push(cluster);
                new
            });
        }
    }
}

/// Finds the permutations of the node IDs that leave the initial state unchanged. Only nodes that
/// start in equivalent states are interchangeable.
fn renamings(order: &Order) -> Vec<Renaming> {
    let mut all = vec![canonical_name::IDENTITY];
    for nth in 0..order.nodes {
        let swaps = all.iter().flat_map(|renaming| {
            (nth + 1..order.nodes).map(move |other| {
                let mut renaming = *renaming;
                renaming.swap(nth, other);
                renaming
            })
        });
        let swaps: Vec<Renaming> = swaps.collect();
        all.extend(swaps);
    }
    let first = |nth: usize| Machine::start(order, nth, machine::first_disk(order, nth), 0);
    let first: Vec<Machine> = (0..order.nodes).map(first).collect();
    all.retain(|to| {
        let alike = |nth: usize| {
            let other = &first[usize::from(to[nth])];
            names_of(&first[nth], &[*to], false)[0] == name_of(other)
        };
        (0..order.nodes).all(alike)
    });
    // Membership changes contain node IDs too, so a permutation must also leave the set of possible
    // changes the same.
    let changes = (order.changes)();
    let tokens = |to: &Renaming| {
        let mut names: Vec<u128> = changes
            .iter()
            .flat_map(|change| canonical_name::names(change, &[*to]))
            .collect();
        names.sort_unstable();
        names
    };
    let same = tokens(&canonical_name::IDENTITY);
    all.retain(|to| tokens(to) == same);
    all
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Table {
            numbers: BTreeMap::new(),
            values: Vec::new(),
        }
    }
}

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A worker thread's private copy of the interner's tables, so that the worker can read them
/// without locking. Also caches the outcomes of the steps that the worker has run.
pub struct Cache<'a> {
    /// The shared tables.
    pub interner: &'a Interner,
    nodes: Vec<Arc<Interned<NodeSummary>>>,
    messages: Vec<Arc<Interned<MessageSummary>>>,
    histories: Vec<Arc<Interned<History>>>,
    sections: Vec<Arc<Interned<(NodeId, Section)>>>,
    clusters: Vec<Arc<Interned<Cluster>>>,
    outcomes: Vec<Outcome>,
    steps: NumberMap,
    /// Caches the specification's transitions: (state ID, critical section ID) to next state ID.
    refined: NumberMap,
}

impl<'a> Cache<'a> {
    /// An empty cache.
    pub fn new(interner: &'a Interner) -> Cache<'a> {
        Cache {
            interner,
            nodes: Vec::new(),
            messages: Vec::new(),
            histories: Vec::new(),
            sections: Vec::new(),
            clusters: Vec::new(),
            outcomes: Vec::new(),
            steps: NumberMap::default(),
            refined: NumberMap::default(),
        }
    }

    /// Copies new values from the shared tables.
    pub fn refresh(&mut self) {
        fn more<T>(mine: &mut Vec<Arc<Interned<T>>>, all: &Mutex<Table<T>>) {
            let all = locked(all);
            mine.extend_from_slice(&all.values[mine.len()..]);
        }
        more(&mut self.nodes, &self.interner.nodes);
        more(&mut self.messages, &self.interner.messages);
        more(&mut self.histories, &self.interner.histories);
        more(&mut self.sections, &self.interner.sections);
        more(&mut self.clusters, &self.interner.clusters);
    }

    /// The node state with this interned ID.
    pub fn node(&self, number: u32) -> &Interned<NodeSummary> {
        &self.nodes[number as usize]
    }

    /// The message with this interned ID.
    pub fn message(&self, number: u32) -> &Interned<MessageSummary> {
        &self.messages[number as usize]
    }

    /// The history with this interned ID.
    pub fn history(&self, number: u32) -> &Interned<History> {
        &self.histories[number as usize]
    }

    /// Interns a node state and returns its ID.
    pub fn add_node(&mut self, machine: Machine) -> u32 {
        let names = names_of(
            &machine,
            &self.interner.renamings,
            !self.interner.order.slow_disk && !machine.is_slow(self.interner.setup),
        );
        let number = add(&self.interner.nodes, names, || {
            canonical_name::assert_unambiguous(&machine.raft);
            NodeSummary::new(machine)
        });
        self.refresh();
        number
    }

    /// Interns a history and returns its ID.
    pub fn add_history(&mut self, history: History) -> u32 {
        let names = canonical_name::names(&history, &self.interner.renamings);
        let number = add(&self.interner.histories, names, || history);
        self.refresh();
        number
    }

    /// Interns the specification's initial state, in which `nodes` have just started. Returns its
    /// ID.
    pub fn add_beginning(&mut self, nodes: &[u32]) -> u32 {
        let mut cluster = Cluster::new();
        for &node in nodes {
            let machine = &self.node(node).value.machine;
            let Section { now, entries, .. } = machine.beginning();
            let started = cluster.start(machine.raft.id(), &now, &entries);
            started.expect("they begin alike");
        }
        self.add_cluster(cluster)
    }

    fn add_cluster(&mut self, cluster: Cluster) -> u32 {
        let names = canonical_name::names(&cluster, &[canonical_name::IDENTITY]);
        let number = add(&self.interner.clusters, names, || cluster);
        self.refresh();
        number
    }

    /// Drops the cached specification states, whose IDs `Interner::keep_clusters` has invalidated.
    pub(super) fn forget_clusters(&mut self) {
        self.clusters.clear();
        self.refined = NumberMap::default();
    }

    /// Checks an outcome's critical sections and messages against the specification, starting from
    /// the specification state with ID `cluster`. Returns the ID of the resulting state.
    ///
    /// # Errors
    /// If the specification does not allow the outcome.
    pub fn refine(&mut self, mut cluster: u32, outcome: usize) -> Result<u32, String> {
        for nth in 0..self.outcomes[outcome].sections.len() {
            let section = self.outcomes[outcome].sections[nth];
            let key = u64::from(cluster) << 32 | u64::from(section);
            cluster = match self.refined.get(key) {
                Some(known) => known,
                None => {
                    let (node, section) = &self.sections[section as usize].value;
                    let mut next = self.clusters[cluster as usize].value.clone();
                    let Section {
                        starts,
                        now,
                        entries,
                    } = section;
                    let allowed = if *starts {
                        next.start(*node, now, entries)
                    } else {
                        next.step(*node, now, entries)
                    };
                    allowed.map_err(|refused| refused.to_string())?;
                    let next = self.add_cluster(next);
                    self.refined.insert(key, next);
                    next
                }
            };
        }
        let judge = &self.clusters[cluster as usize].value;
        let Outcome {
            next,
            sent,
            reached,
            ..
        } = &self.outcomes[outcome];
        let node = &self.node(*next).value;
        let stored = node.durable;
        let new = bit("a snapshot is taken") | bit("a snapshot is installed");
        let raft = &node.machine.raft;
        if let Some(snapshot) = raft.snapshot().filter(|_| reached & new != 0) {
            let checked = judge.check_snapshot(raft.id(), snapshot.last, &snapshot.members);
            checked.map_err(|refused| refused.to_string())?;
        }
        for &message in sent {
            let sent = judge.send(&self.message(message).value.message, stored);
            sent.map_err(|refused| refused.to_string())?;
        }
        Ok(cluster)
    }

    fn add_message(&mut self, message: Message) -> u32 {
        let names = canonical_name::names(&message, &self.interner.renamings);
        add(&self.interner.messages, names, || {
            canonical_name::assert_unambiguous(&message);
            MessageSummary::new(message)
        })
    }

    /// Runs `event` on the node state with ID `node`, unless the outcome is already cached. Returns
    /// the outcome's index.
    pub fn step(&mut self, node: u32, event: Event) -> usize {
        self.cached_step(node, event, false)
    }

    /// Like `step`, but used while checking that the cluster can recover.
    ///
    /// After granting a vote, a node refuses pre-votes for a while. The simulated clock stands
    /// still, so the node would refuse them forever, even if the candidate that it voted for is
    /// down. This function therefore delivers pre-vote requests at the time `MUCH_LATER`, when all
    /// timers have expired.
    pub(super) fn recovery_step(&mut self, node: u32, event: Event) -> usize {
        let body = |message| self.message(message).value.message.body.inner();
        let much_later = match event {
            Event::Receive(message, true) => matches!(body(message), Body::PreVote { .. }),
            _ => false,
        };
        self.cached_step(node, event, much_later)
    }

    fn cached_step(&mut self, node: u32, event: Event, much_later: bool) -> usize {
        let key = u64::from(node) << 32 | u64::from(much_later) << 31 | u64::from(event.number());
        if let Some(known) = self.steps.get(key) {
            return known as usize;
        }
        let outcome = self.run(node, event, much_later);
        let number = self.outcomes.len();
        self.outcomes.push(outcome);
        self.steps.insert(key, number as u32);
        number
    }

    /// The outcome with this index, as returned by `step`.
    pub fn outcome(&self, number: usize) -> &Outcome {
        &self.outcomes[number]
    }

    /// Converts an event to a node's input, by looking up the IDs that the event contains.
    pub fn input(&self, event: Event) -> Input<'_> {
        match event {
            Event::Receive(message, late) => Input::Receive {
                message: &self.message(message).value.message,
                late,
            },
            Event::Campaign => Input::Campaign,
            Event::Count => Input::Count,
            Event::Beat => Input::Beat,
            Event::GiveUp => Input::GiveUp,
            Event::Propose => Input::Propose,
            Event::Call => Input::Call,
            Event::Written => Input::Written,
            Event::Crash(torn) => Input::Crash { torn },
            Event::Snapshot => Input::Snapshot,
            Event::Change(nth) => Input::Change(&self.interner.changes[usize::from(nth)]),
            Event::Transfer(to) => Input::Transfer(NodeId(FIRST_NODE + u64::from(to))),
            Event::Read => Input::Read,
            Event::Retry => Input::Retry,
            Event::WrongReport => Input::WrongReport,
        }
    }

    /// The number of possible membership changes.
    pub fn changes(&self) -> u8 {
        self.interner.changes.len() as u8
    }

    fn run(&mut self, node: u32, event: Event, much_later: bool) -> Outcome {
        let mut outcome = Outcome {
            next: node,
            sent: Vec::new(),
            answers: Vec::new(),
            read: None,
            reached: 0,
            sections: Vec::new(),
            broken: None,
        };
        let machine = &self.node(node).value.machine;
        let order = self.interner.order;
        panics::set_quiet(true);
        let stepped = panics::catch(|| match event.background(machine) {
            Some(event) => machine.background(order, event, self.interner.strays.as_ref()?),
            None if much_later => machine.step_with(order, self.input(event), MUCH_LATER),
            None => machine.step(order, self.input(event)),
        });
        panics::set_quiet(false);
        let stepped = match stepped.flatten() {
            Ok(stepped) => stepped,
            Err(broken) => {
                outcome.broken = Some(broken);
                return outcome;
            }
        };
        let id = stepped.machine.raft.id();
        let sections = stepped.sections.into_iter().map(|section| {
            let thing = (id, section);
            let names = canonical_name::names(&thing, &[canonical_name::IDENTITY]);
            add(&self.interner.sections, names, || thing)
        });
        outcome.sections = sections.collect();
        outcome.next = self.add_node(stepped.machine);
        let sent = stepped.sent.into_iter();
        outcome.sent = sent.map(|message| self.add_message(message)).collect();
        self.refresh();
        let answers = stepped.answers.into_iter();
        outcome.answers = answers.map(|answer| (answer.id.0, answer.index)).collect();
        outcome.read = stepped.read;
        outcome.reached = stepped.reached.iter().fold(0, |all, goal| all | bit(goal));
        outcome
    }
}

fn add<T>(table: &Mutex<Table<T>>, names: Vec<u128>, value: impl FnOnce() -> T) -> u32 {
    let mut table = locked(table);
    // Look the value up by its first hash, which is computed without permuting the node IDs.
    if let Some(&number) = table.numbers.get(&names[0]) {
        return number;
    }
    let number = table.values.len() as u32;
    // Build the value before registering its ID. Otherwise, a panic in the closure would leave an
    // ID without a value in the table, where other workers could find it.
    let value = value();
    table.numbers.insert(names[0], number);
    table.values.push(Arc::new(Interned { names, value }));
    number
}
