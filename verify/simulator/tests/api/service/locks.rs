//! A lock service for testing `ServiceTest`. It has correct variants, and variants with common
//! state machine bugs.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the mistakes need hash maps and the clock"
)]

use std::cell::Cell;
use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use biglock::{Applied, FrozenState, RestoreError, StateMachine};
use bytes::Bytes;

use biglock_simulator::ServiceClient;

thread_local! {
    /// A fake wall clock in whole seconds, which the tests advance manually.
    pub(super) static SECONDS: Cell<u8> = const { Cell::new(0) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    /// Correct, although its snapshots list the locks in the hash map's iteration order.
    Correct,
    /// Like `Correct`, but each snapshot also contains a random byte.
    CorrectWithSalt,
    EvictsInHashOrder,
    /// Stores a value that depends on hash order. No reply reveals the value, and later commands
    /// overwrite it, so only a comparison of intermediate states finds the bug.
    NotesInHashOrder,
    RepliesWithTheClock,
    StoresTheSecond,
    OmitsTheToken,
    OmitsTheEvictions,
    KeepsOldLocks,
    SharesTheFrozenState,
    DrainsForASnapshot,
    RefusesSnapshots,
    GrantsTwice,
    Panics,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct State {
    /// The token of each lock that is held.
    pub(super) held: HashMap<u8, u8>,
    /// The latest token.
    token: u8,
    /// The number of evictions, which never appears in a reply.
    evictions: u8,
}

#[derive(Clone)]
pub(super) struct Locks {
    variant: Variant,
    state: Arc<Mutex<State>>,
}

pub(super) const ACQUIRE: u8 = b'+';
pub(super) const RELEASE: u8 = b'-';
pub(super) const EVICT: u8 = b'!';

/// Chooses a client's next command. A client that has just acquired a lock releases it half of the
/// time. Otherwise it tries to acquire a random lock, or occasionally evicts one.
pub(super) fn workload(client: &mut ServiceClient) -> Vec<u8> {
    match (client.history.last(), client.random.u8(..8)) {
        (Some((command, reply)), 0..4) if !reply.is_empty() => vec![RELEASE, command[1]],
        (_, 7) => vec![EVICT, 0],
        _ => vec![ACQUIRE, client.random.u8(b'a'..=b'z')],
    }
}

impl Locks {
    pub(super) fn new(variant: Variant) -> Locks {
        let state = Arc::default();
        Locks { variant, state }
    }

    pub(super) fn state(&self) -> State {
        self.state.lock().unwrap().clone()
    }
}

impl StateMachine for Locks {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        assert!(self.variant != Variant::Panics || at.index < 20, "too many");
        let state = &mut *self.state.lock().unwrap();
        let (mut reply, name) = (Vec::new(), command[1]);
        match command[0] {
            ACQUIRE if !state.held.contains_key(&name) || self.variant == Variant::GrantsTwice => {
                state.token = state.token.wrapping_add(1);
                state.held.insert(name, state.token);
                reply.push(state.token);
            }
            RELEASE => drop(state.held.remove(&name)),
            EVICT => {
                let name = match self.variant {
                    Variant::EvictsInHashOrder => state.held.keys().next().copied(),
                    _ => state.held.keys().min().copied(),
                };
                state.held.retain(|held, _| Some(*held) != name);
                state.evictions = state.evictions.wrapping_add(1);
            }
            _ => {}
        }
        if self.variant == Variant::RepliesWithTheClock {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
            reply.extend(now.as_micros().to_be_bytes());
        } else if self.variant == Variant::NotesInHashOrder {
            let first = state.held.keys().next().filter(|_| at.index < 40);
            state.evictions = first.copied().unwrap_or(0);
        } else if self.variant == Variant::StoresTheSecond {
            state.evictions = SECONDS.get();
        }
        reply.into()
    }

    fn snapshot(&mut self) -> Bytes {
        let state = &mut *self.state.lock().unwrap();
        let mut data = vec![0, state.token, state.evictions];
        data.extend(state.held.iter().flat_map(|(name, token)| [name, token]));
        match self.variant {
            Variant::CorrectWithSalt => data[0] = fastrand::u8(..2),
            Variant::OmitsTheToken => data[1] = 0,
            Variant::OmitsTheEvictions => data[2] = 0,
            Variant::DrainsForASnapshot => state.held.clear(),
            _ => {}
        }
        data.into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        if self.variant == Variant::RefusesSnapshots {
            return Err(RestoreError::new("unknown format"));
        }
        let state = &mut *self.state.lock().unwrap();
        (state.token, state.evictions) = (snapshot[1], snapshot[2]);
        if self.variant != Variant::KeepsOldLocks {
            state.held.clear();
        }
        let held = snapshot[3..].chunks(2).map(|pair| (pair[0], pair[1]));
        state.held.extend(held);
        Ok(())
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        match self.variant {
            Variant::SharesTheFrozenState => Box::new(self.clone()),
            _ => Box::new(self.snapshot()),
        }
    }
}

impl FrozenState for Locks {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        output.write_all(&self.snapshot())
    }
}
