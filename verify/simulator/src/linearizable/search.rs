//! Searches for a valid order of the operations on one key.

use std::collections::{BTreeMap, BTreeSet};

use biglock::kv::{Command, Reply};
use bytes::Bytes;

/// One operation on the key. Moments are places in the history.
#[derive(Clone, Copy)]
pub(super) struct Operation<'a> {
    pub command: &'a Command,
    pub invoked: usize,
    /// When it returned, and with which reply. `None` if that is unknown.
    pub outcome: Option<(usize, &'a Reply)>,
}

/// The result of a search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// An order was found after so many states.
    Linearizable {
        states: u64,
    },
    NoOrder,
    /// The bound was reached. The state that got farthest waited for the operation that was invoked
    /// at this moment.
    Exhausted {
        furthest: usize,
    },
}

/// The value of the key, as far as it matters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    /// The value, or what an append makes of it, may be read.
    Seen(Option<Bytes>),
    /// Neither the value nor anything that starts with it was ever read. Only a put or a delete
    /// leads back to a value that matters.
    Unseen,
}

/// A partial order: the ordered operations and the resulting value. Two orders with the same state
/// can continue in the same ways.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State<V> {
    /// All completed operations before this one, in the order of invocation, are ordered. This one
    /// is not.
    pub(super) first: usize,
    /// Further ordered operations that completed, sorted.
    pub(super) ahead: Vec<usize>,
    /// Ordered operations with an unknown outcome, sorted.
    used: Vec<usize>,
    pub(super) value: V,
}

pub(super) struct Search<'a> {
    /// The completed operations in the order of invocation.
    completed: Vec<Completed<'a>>,
    /// The operations with an unknown outcome that may have changed something, in the order of
    /// invocation.
    unknown: Vec<Operation<'a>>,
    /// Every value that was read, or that an unknown compare-and-swap may find.
    seen: BTreeSet<Bytes>,
    /// For each value, the operations that read it or may write it.
    uses: BTreeMap<Option<Bytes>, Uses>,
}

/// The operations that involve one value, as sorted indexes.
#[derive(Default)]
struct Uses {
    /// Completed operations that found it.
    needed: Vec<usize>,
    /// Completed operations that may write it.
    left: Vec<usize>,
    /// Operations with an unknown outcome that may write it.
    left_unknown: Vec<usize>,
}

#[derive(Clone, Copy)]
struct Completed<'a> {
    command: &'a Command,
    invoked: usize,
    returned: usize,
    reply: &'a Reply,
    sees: Sees<'a>,
    /// Whether it is a put of a value that was never read.
    invisible: bool,
}

/// What an operation shows about the value that it found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sees<'a> {
    Nothing,
    /// It found this value and did not change it.
    Read(&'a Option<Bytes>),
    /// It found this value and replaced it.
    Swap(&'a Option<Bytes>),
}

/// The value that the command found and did not change, if the reply shows it.
pub(super) fn found<'a>(command: &Command, reply: &'a Reply) -> Option<&'a Option<Bytes>> {
    match (command, reply) {
        (Command::Get { .. }, Reply::Value(value))
        | (Command::CompareAndSwap { .. }, Reply::Mismatch(value)) => Some(value),
        _ => None,
    }
}

/// Whether the command can write this value.
fn may_leave(command: &Command, value: &Option<Bytes>) -> bool {
    match (command, value) {
        (Command::Put { value: new, .. }, Some(value))
        | (Command::CompareAndSwap { new, .. }, Some(value)) => new == value,
        (Command::Append { value: end, .. }, Some(value)) => value.ends_with(end),
        (Command::Delete { .. }, None) => true,
        _ => false,
    }
}

fn first_that_begins_with<'s>(seen: &'s BTreeSet<Bytes>, value: &Bytes) -> Option<&'s Bytes> {
    // The first value that is not less. If any value starts with this one, then it does.
    let first = seen.range(value.clone()..).next();
    first.filter(|seen| seen.starts_with(value))
}

impl<'a> Search<'a> {
    /// Creates a search. The operations must be in the order of invocation.
    pub(super) fn new(operations: impl Iterator<Item = Operation<'a>>) -> Search<'a> {
        let mut search = Search {
            completed: Vec::new(),
            unknown: Vec::new(),
            seen: BTreeSet::new(),
            uses: BTreeMap::new(),
        };
        for operation in operations {
            search.add(operation);
        }
        search.find_invisible();
        search.find_uses();
        search
    }

    fn add(&mut self, operation: Operation<'a>) {
        let command = operation.command;
        if let Some((returned, reply)) = operation.outcome {
            let sees = match (found(command, reply), command) {
                (Some(value), _) => Sees::Read(value),
                (None, Command::CompareAndSwap { expected, .. }) => Sees::Swap(expected),
                _ => Sees::Nothing,
            };
            if let Sees::Read(Some(value)) | Sees::Swap(Some(value)) = sees {
                self.seen.insert(value.clone());
            }
            self.completed.push(Completed {
                command,
                invoked: operation.invoked,
                returned,
                reply,
                sees,
                invisible: false,
            });
        } else if !matches!(command, Command::Get { .. }) {
            if let Command::CompareAndSwap { expected, .. } = command {
                self.seen.extend(expected.clone());
            }
            self.unknown.push(operation);
        }
    }

    fn find_invisible(&mut self) {
        let seen = &self.seen;
        for operation in &mut self.completed {
            if let Command::Put { value, .. } = operation.command {
                let unseen = first_that_begins_with(seen, value).is_none();
                operation.invisible = unseen && *operation.reply == Reply::Done;
            }
        }
    }

    fn find_uses(&mut self) {
        for (at, operation) in self.completed.iter().enumerate() {
            if let Sees::Read(value) | Sees::Swap(value) = operation.sees {
                let uses = self.uses.entry(value.clone()).or_default();
                uses.needed.push(at);
            }
        }
        for (value, uses) in &mut self.uses {
            for (at, operation) in self.completed.iter().enumerate() {
                if may_leave(operation.command, value) && !matches!(operation.sees, Sees::Read(_)) {
                    uses.left.push(at);
                }
            }
            for (at, operation) in self.unknown.iter().enumerate() {
                if may_leave(operation.command, value) {
                    uses.left_unknown.push(at);
                }
            }
        }
    }

    /// Whether a replaced value must still be read in this state, while no remaining operation can
    /// restore it.
    fn misses(&self, gone: &Value, state: &State<Value>) -> bool {
        let Value::Seen(gone) = gone else {
            return false;
        };
        let Some(uses) = self.uses.get(gone) else {
            return false;
        };
        // The last operations are the most likely to be still missing.
        uses.needed.iter().rev().any(|&at| !state.has(at))
            && !uses.left.iter().rev().any(|&at| !state.has(at))
            && !uses
                .left_unknown
                .iter()
                .any(|at| state.used.binary_search(at).is_err())
    }

    /// Searches depth first, through at most `bound` states.
    pub(super) fn run(&self, bound: u64) -> Verdict {
        let invoked: Vec<usize> = self.completed.iter().map(|done| done.invoked).collect();
        let enabled = |state: &mut State<Value>| self.order_harmless(state);
        let next = |state: &State<Value>, enabled: &[usize]| self.next(state, enabled);
        depth_first(&invoked, Value::Seen(None), bound, enabled, next)
    }

    /// Orders every read that matches and, where the value does not matter, every put of an unread
    /// value. Returns the completed operations that may come next.
    fn order_harmless(&self, state: &mut State<Value>) -> Vec<usize> {
        loop {
            let enabled = state.enabled(&self.completed, |done| (done.invoked, done.returned));
            let harmless = |&&at: &&usize| match self.completed[at].sees {
                Sees::Read(_) => self.completed(at, &state.value).is_some(),
                _ => state.value == Value::Unseen && self.completed[at].invisible,
            };
            match enabled.iter().find(harmless) {
                Some(&at) => state.order(at),
                None => return enabled,
            }
        }
    }

    /// Orders the possible puts of unread values directly before this blind write. At any other
    /// place, the value that they write and the one that they replace would be replaced before the
    /// next read, too.
    fn hide(&self, before: &Command, enabled: &[usize], state: &mut State<Value>) {
        if matches!(before, Command::Put { .. } | Command::Delete { .. }) {
            for &at in enabled.iter().filter(|&&at| self.completed[at].invisible) {
                if !state.has(at) {
                    state.order(at);
                }
            }
        }
    }

    /// The successors of a state with their rank. The smallest rank is tried first.
    fn next(
        &self,
        state: &State<Value>,
        enabled: &[usize],
    ) -> Vec<(impl Ord + Copy + use<>, State<Value>)> {
        let returned = |&at: &usize| self.completed[at].returned;
        let deadline = enabled.iter().map(returned).min().unwrap_or(usize::MAX);
        let found = &state.value;
        let mut next = Vec::new();
        for &at in enabled {
            let operation = &self.completed[at];
            if let Some(value) = self.completed(at, &state.value) {
                let spoils = matches!(operation.command, Command::Append { .. })
                    && value == Value::Unseen
                    && state.value != Value::Unseen;
                let wanted = self.wanted(&value, enabled);
                let rank = (wanted, spoils, false, operation.returned);
                let mut state = State {
                    value,
                    ..state.clone()
                };
                state.order(at);
                self.hide(operation.command, enabled, &mut state);
                if state.value == *found || !self.misses(found, &state) {
                    next.push((rank, state));
                }
            }
        }
        let begun = self
            .unknown
            .iter()
            .take_while(|operation| operation.invoked < deadline);
        for (at, operation) in begun.enumerate() {
            let Err(place) = state.used.binary_search(&at) else {
                continue;
            };
            // Of two equivalent operations, only the first is tried.
            let twin = |earlier: usize| {
                self.unknown[earlier].command == operation.command
                    && state.used.binary_search(&earlier).is_err()
            };
            // An operation without a visible effect can be omitted.
            if let Some(value) = self.apply(operation.command, None, &state.value)
                && value != state.value
                && value != Value::Unseen
                && !(0..at).any(twin)
            {
                let rank = (self.wanted(&value, enabled), false, true, operation.invoked);
                let mut state = State {
                    value,
                    ..state.clone()
                };
                state.used.insert(place, at);
                self.hide(operation.command, enabled, &mut state);
                if !self.misses(found, &state) {
                    next.push((rank, state));
                }
            }
        }
        next
    }

    /// How much the possible next operations need a value. One that needs exactly this value ranks
    /// before one that needs a value starting with it; then the one that had to return first.
    fn wanted(&self, value: &Value, enabled: &[usize]) -> (u8, usize) {
        let Value::Seen(value) = value else {
            return (2, 0);
        };
        let wants = enabled.iter().filter_map(|&at| {
            let operation = &self.completed[at];
            match operation.sees {
                Sees::Read(found) | Sees::Swap(found) if found == value => {
                    Some((0, operation.returned))
                }
                Sees::Read(Some(found)) | Sees::Swap(Some(found))
                    if found.starts_with(value.as_deref().unwrap_or_default()) =>
                {
                    Some((1, operation.returned))
                }
                _ => None,
            }
        });
        wants.min().unwrap_or((2, 0))
    }

    /// The value after a completed operation, if it can have found this one.
    fn completed(&self, at: usize, value: &Value) -> Option<Value> {
        let Completed { command, reply, .. } = self.completed[at];
        self.apply(command, Some(reply), value)
    }

    /// The value after a command. `None` if its reply would differ.
    fn apply(&self, command: &Command, reply: Option<&Reply>, found: &Value) -> Option<Value> {
        let sees_or_swaps = matches!(
            command,
            Command::Get { .. } | Command::CompareAndSwap { .. }
        );
        let mut value = match found {
            Value::Seen(value) => value.clone(),
            // The value was never read, so no successful comparison can have found it.
            Value::Unseen if sees_or_swaps => return None,
            Value::Unseen => None,
        };
        let answer = command.run(&mut value);
        if reply.is_some_and(|reply| *reply != answer) {
            return None;
        }
        if *found == Value::Unseen && matches!(command, Command::Append { .. }) {
            return Some(Value::Unseen);
        }
        Some(self.value(value))
    }

    fn value(&self, value: Option<Bytes>) -> Value {
        let Some(value) = value else {
            return Value::Seen(None);
        };
        match first_that_begins_with(&self.seen, &value) {
            // A slice of the value that was read, so that the states share the memory.
            Some(seen) => Value::Seen(Some(seen.slice(..value.len()))),
            None => Value::Unseen,
        }
    }
}

/// Searches an order of the completed operations, which were `invoked` at these moments, through at
/// most `bound` states. `enabled` returns the operations that may come next, and may first order
/// some. `next` returns the successors of a state; the one with the smallest rank is tried first.
pub(super) fn depth_first<V: Ord, Rank: Ord + Copy>(
    invoked: &[usize],
    initial: V,
    bound: u64,
    enabled: impl Fn(&mut State<V>) -> Vec<usize>,
    mut next: impl FnMut(&State<V>, &[usize]) -> Vec<(Rank, State<V>)>,
) -> Verdict {
    let mut visited = BTreeSet::new();
    let mut furthest = 0;
    let mut stack = vec![State {
        first: 0,
        ahead: Vec::new(),
        used: Vec::new(),
        value: initial,
    }];
    while let Some(mut state) = stack.pop() {
        let enabled = enabled(&mut state);
        if state.first == invoked.len() {
            let states = visited.len() as u64;
            return Verdict::Linearizable { states };
        }
        if visited.contains(&state) {
            continue;
        }
        furthest = furthest.max(state.first);
        if visited.len() as u64 == bound {
            let furthest = invoked[furthest];
            return Verdict::Exhausted { furthest };
        }
        let mut next = next(&state, &enabled);
        next.sort_by_key(|&(rank, _)| rank);
        stack.extend(next.into_iter().rev().map(|(_, next)| next));
        visited.insert(state);
    }
    Verdict::NoOrder
}

impl<V> State<V> {
    /// The completed operations that may come next: those that were invoked before the first of
    /// them had to return. `period` returns these two moments.
    pub(super) fn enabled<O>(
        &self,
        completed: &[O],
        period: impl Fn(&O) -> (usize, usize),
    ) -> Vec<usize> {
        let mut enabled = Vec::new();
        let mut deadline = usize::MAX;
        for (at, operation) in completed.iter().enumerate().skip(self.first) {
            let (invoked, returned) = period(operation);
            if invoked > deadline {
                break;
            }
            if self.ahead.binary_search(&at).is_err() {
                deadline = deadline.min(returned);
                enabled.push(at);
            }
        }
        enabled
    }

    /// Whether a completed operation is ordered.
    fn has(&self, at: usize) -> bool {
        at < self.first || self.ahead.binary_search(&at).is_ok()
    }

    /// Orders a completed operation.
    pub(super) fn order(&mut self, at: usize) {
        if let Err(place) = self.ahead.binary_search(&at) {
            self.ahead.insert(place, at);
        }
        let run = (self.first..)
            .zip(&self.ahead)
            .take_while(|(next, at)| next == *at);
        let run = run.count();
        self.first += run;
        self.ahead.drain(..run);
    }
}
