//! The replicated service of a run: slots that grow and are deleted, and timers.
//!
//! Every command raises the state's *version* by one, and each slot records the version of its
//! latest change. So each reply shows where in the order of the log its call took effect.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::{Applied, BoxError, Bytes, RestoreError, StateMachine, Time, codec};

use super::audit::Audit;
use crate::locked;

/// The number of slots. The first one changes whenever a timer expires.
pub(super) const SLOTS: usize = 8;

/// The ID of the command that a leader's timer proposes.
pub(super) const TIMER: u64 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Enlarges a slot by the size of the command.
    Append(usize),
    Delete(usize),
    /// Sets a timer for this many milliseconds.
    SetTimer(usize),
    Expire,
}

/// A message is four numbers and some padding, which repeats the first number's lowest byte.
pub(super) fn encode(numbers: [u64; 4], padding: usize) -> Bytes {
    let mut message = vec![numbers[0] as u8; 32 + padding];
    message[..32].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
    message.into()
}

pub(super) fn decode(message: &[u8]) -> [u64; 4] {
    let numbers = std::array::from_fn(|at| u64::from_le_bytes(message.as_chunks().0[at]));
    let is_whole = message == encode(numbers, message.len() - 32);
    assert!(is_whole, "a command or a reply is damaged");
    numbers
}

/// The command `id` with this much `padding`, whose reply is to have `reply` bytes of padding.
pub(super) fn command(id: u64, action: Action, padding: usize, reply: usize) -> Bytes {
    let (kind, argument) = match action {
        Action::Append(slot) => (0, slot),
        Action::Delete(slot) => (1, slot),
        Action::SetTimer(millis) => (2, millis),
        Action::Expire => (3, 0),
    };
    encode([id, kind, argument as u64, reply as u64], padding)
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) version: u64,
    /// The version of each slot's latest change, and the slot's size.
    pub(super) slots: [(u64, u64); SLOTS],
    pub(super) timers: BTreeSet<Time>,
}

/// The state machine of one node.
#[derive(Clone)]
pub(super) struct Replica {
    pub(super) state: Arc<Mutex<State>>,
    pub(super) audit: Arc<Mutex<Audit>>,
}

impl Replica {
    /// Answers a query for a slot's version, with as much padding as the query asks for.
    pub(super) fn read(&self, query: &[u8]) -> Bytes {
        let [slot, padding, ..] = decode(query);
        let (version, _) = locked(&self.state).slots[slot as usize];
        encode([version, slot, 0, 0], padding as usize)
    }
}

impl StateMachine for Replica {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        let ([id, kind, argument, reply], state) = (decode(command), &mut *locked(&self.state));
        state.version += 1;
        let (version, slot) = (state.version, argument as usize);
        match kind {
            0 => state.slots[slot] = (version, state.slots[slot].1 + command.len() as u64),
            1 => state.slots[slot] = (version, 0),
            2 => drop(
                state
                    .timers
                    .insert(at.time + Duration::from_millis(argument)),
            ),
            _ if state.timers.extract_if(..=at.time, |_| true).count() > 0 => {
                state.slots[0].0 = version;
            }
            _ => {}
        }
        locked(&self.audit).on_apply(at.index, id, state);
        encode([id, version, 0, 0], reply as usize)
    }

    /// The slots are only sizes in memory, but a snapshot is as large as all of them.
    fn snapshot(&mut self) -> Bytes {
        let state = locked(&self.state);
        let head = codec::encode(&(state.version, state.slots, &state.timers));
        let data = vec![0; state.slots.iter().map(|(_, size)| *size as usize).sum()];
        [&head.len().to_le_bytes(), &*head, &data].concat().into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let (length, rest) = snapshot.split_first_chunk().expect("it has a length");
        let head = codec::decode(&rest[..usize::from_le_bytes(*length)]);
        let state = &mut *locked(&self.state);
        (state.version, state.slots, state.timers) = head.expect("it is whole");
        Ok(())
    }

    fn next_deadline(&mut self) -> Result<Option<(Time, Bytes)>, BoxError> {
        let first = locked(&self.state).timers.first().copied();
        Ok(first.map(|time| (time, command(TIMER, Action::Expire, 0, 0))))
    }

    fn growth_check(&self) -> Option<fn(&[u8]) -> bool> {
        Some(|command| decode(command)[1] == 0)
    }
}
