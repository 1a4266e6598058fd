//! Searches for a valid order of the operations on one key.

use std::collections::{BTreeMap, BTreeSet};

use biglock::kv::{Command, Reply};
use bytes::Bytes;

/// One operation on the key. Its invocation and return are positions in the history, not
/// timestamps.
#[derive(Clone, Copy)]
pub(super) struct Operation<'a> {
    pub command: &'a Command,
    pub invoked: usize,
    /// When the operation returned, and its reply. `None` if the outcome is unknown.
    pub outcome: Option<(usize, &'a Reply)>,
}

/// The result of a search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A valid order was found.
    Linearizable,
    NoOrder,
    /// The search reached its state limit. `furthest` tells how far it got: the position in the
    /// history at which the first operation that it could not get past was invoked.
    Exhausted {
        furthest: usize,
    },
}

/// The key's value during the search. All values that no client observed are treated as one value,
/// which reduces the number of states.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    /// A value that some operation observed, or a prefix of such a value, which later appends could
    /// complete. `None` means that the key is absent.
    Seen(Option<Bytes>),
    /// A value that was never observed, not even as a prefix of a longer value. It stays `Unseen`
    /// until a put or delete replaces it.
    Unseen,
}

/// A search state: the set of operations linearized so far, and the resulting value. Their order is
/// not stored, because it does not affect how the search can continue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State<V> {
    /// The index of the first completed operation, in order of invocation, that is not yet
    /// linearized.
    pub(super) first: usize,
    /// The sorted indexes of the completed operations after `first` that are already linearized.
    pub(super) ahead: Vec<usize>,
    /// The sorted indexes into `Search::unknown` of the operations that are already linearized.
    used: Vec<usize>,
    pub(super) value: V,
}

pub(super) struct Search<'a> {
    /// The completed operations in the order of invocation.
    completed: Vec<Completed<'a>>,
    /// The writes whose outcome is unknown, in order of invocation. Each may or may not have taken
    /// effect.
    unknown: Vec<Operation<'a>>,
    /// Every value that an operation observed, plus the expected value of each compare-and-swap
    /// whose outcome is unknown.
    seen: BTreeSet<Bytes>,
    /// For each value, the operations that read it or may write it.
    uses: BTreeMap<Option<Bytes>, Uses>,
}

/// The operations that involve one value, as sorted indexes.
#[derive(Default)]
struct Uses {
    /// The completed operations that observed the value.
    needed: Vec<usize>,
    /// The completed operations that could produce the value.
    left: Vec<usize>,
    /// The operations with an unknown outcome that could produce the value.
    left_unknown: Vec<usize>,
}

#[derive(Clone, Copy)]
struct Completed<'a> {
    command: &'a Command,
    invoked: usize,
    returned: usize,
    reply: &'a Reply,
    sees: Sees<'a>,
    /// Whether this is a put whose value was never observed, not even as a prefix.
    invisible: bool,
}

/// What an operation's reply reveals about the key's value just before the operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sees<'a> {
    Nothing,
    /// A get or a failed compare-and-swap observed this value.
    Read(&'a Option<Bytes>),
    /// A successful compare-and-swap observed this value and replaced it.
    Swap(&'a Option<Bytes>),
}

/// The value that a get or a failed compare-and-swap observed. `None` for all other operations.
pub(super) fn found<'a>(command: &Command, reply: &'a Reply) -> Option<&'a Option<Bytes>> {
    match (command, reply) {
        (Command::Get { .. }, Reply::Value(value))
        | (Command::CompareAndSwap { .. }, Reply::Mismatch(value)) => Some(value),
        _ => None,
    }
}

/// Whether the command could leave the key with this value.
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
    // All values that start with `value` sort together, beginning where `value` itself would be. So
    // only the first element of the range needs checking.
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

    /// Whether overwriting the value `gone` has made `state` a dead end: a remaining operation must
    /// still observe that value, but no remaining operation can write it again.
    fn misses(&self, gone: &Value, state: &State<Value>) -> bool {
        let Value::Seen(gone) = gone else {
            return false;
        };
        let Some(uses) = self.uses.get(gone) else {
            return false;
        };
        // Scan backwards, because the latest operations are the least likely to be linearized yet.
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

    /// Greedily linearizes two kinds of operations that never need backtracking:
    ///
    /// - A read that matches the current value.
    /// - A put that replaces one unobserved value with another.
    ///
    /// Returns the completed operations that may be linearized next.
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

    /// Linearizes the `enabled` puts whose values were never observed, just ahead of the command
    /// `before`, which then overwrites them. Does nothing unless `before` is a put or a delete.
    ///
    /// This shortcut is safe. In any valid order, an unobserved put is overwritten before the next
    /// read, so moving the put here changes no reply.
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
            // If several unused operations have the same command, try only the earliest.
            let twin = |earlier: usize| {
                self.unknown[earlier].command == operation.command
                    && state.used.binary_search(&earlier).is_err()
            };
            // An operation with an unknown outcome may never have run, so skip it unless its effect
            // could be observed.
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

    /// Ranks `value` by how useful it is to the `enabled` operations; lower is better. The first
    /// number is 0 if an operation observed exactly this value, 1 if an operation observed a value
    /// with this prefix, and 2 otherwise. Ties go to the operation that returned first.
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

    /// Applies the completed operation `at` to `value`, and returns the new value. Returns `None`
    /// if the operation's recorded reply rules out `value`.
    fn completed(&self, at: usize, value: &Value) -> Option<Value> {
        let Completed { command, reply, .. } = self.completed[at];
        self.apply(command, Some(reply), value)
    }

    /// Runs `command` on the value `found`, and returns the new value. Returns `None` if the
    /// command could not have given the recorded `reply`.
    fn apply(&self, command: &Command, reply: Option<&Reply>, found: &Value) -> Option<Value> {
        let sees_or_swaps = matches!(
            command,
            Command::Get { .. } | Command::CompareAndSwap { .. }
        );
        let mut value = match found {
            Value::Seen(value) => value.clone(),
            // This order is impossible: a get or compare-and-swap observes the current value, but
            // `Unseen` means that no operation observed it.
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
            // Store a slice of the observed value, so that the search states share its memory.
            Some(seen) => Value::Seen(Some(seen.slice(..value.len()))),
            None => Value::Unseen,
        }
    }
}

/// Searches depth first for a linearization of the completed operations, visiting at most `bound`
/// states. `invoked` holds the position of each operation's invocation in the history.
///
/// `enabled` returns the operations that may come next, and may first advance the state past
/// operations that need no backtracking. `next` returns a state's successors, which are tried in
/// ascending order of rank.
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
            return Verdict::Linearizable;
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
    /// The completed operations that may be linearized next. An operation qualifies if no other
    /// remaining operation returned before it was invoked. `period` returns the positions of an
    /// operation's invocation and return.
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

    /// Whether the completed operation `at` is already linearized.
    fn has(&self, at: usize) -> bool {
        at < self.first || self.ahead.binary_search(&at).is_ok()
    }

    /// Marks the completed operation `at` as linearized.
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
