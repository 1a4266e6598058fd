//! The key-value store as the state machine of a simulated node.
//!
//! Two snapshots of one state need not be equal: a hash map, for example, is written in a different
//! order by each process. The swarm tests therefore *scramble* each snapshot, so that it has its
//! own bytes and length. A node that mixes up two snapshots then ends up with a wrong state.

use std::io::{self, Read, Write};

use biglock::kv::KvStore;
use biglock::raft::Snapshot;
use biglock::{Applied, FrozenState, RestoreError, StateMachine};
use bytes::Bytes;
use fastrand::Rng;

/// The first bytes of a scrambled state. They are followed by a one-byte key, some padding, and the
/// plain state XORed with the key.
const MARKER: &[u8] = b"\xffmix";

/// A store that restores both plain and scrambled snapshots.
#[derive(Default)]
pub(super) struct SimulatedStore {
    pub(super) store: KvStore,
    /// Whether applying a command takes no time.
    pub(super) instant: bool,
    /// Generates a random XOR key for each snapshot. With `None`, snapshots are not scrambled.
    pub(super) keys: Option<Rng>,
}

impl StateMachine for SimulatedStore {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        self.store.apply(at, command)
    }

    fn is_instant(&self) -> bool {
        self.instant
    }

    fn snapshot(&mut self) -> Bytes {
        let state = self.store.snapshot();
        match &mut self.keys {
            Some(keys) => scramble(&state, keys.u8(..)).into(),
            None => state,
        }
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        let state = self.store.freeze();
        match self.keys.as_mut().map(|keys| keys.u8(..)) {
            Some(key) => Box::new(Scrambled { state, key }),
            None => state,
        }
    }

    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        let mut state = Vec::new();
        let read = snapshot.read_to_end(&mut state);
        read.map_err(|why| RestoreError::new(why.to_string()))?;
        self.restore(&state)
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let plain = unscramble(snapshot);
        self.store.restore(plain.as_deref().unwrap_or(snapshot))
    }
}

struct Scrambled {
    state: Box<dyn FrozenState>,
    key: u8,
}

impl FrozenState for Scrambled {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        let mut state = Vec::new();
        self.state.write_to(&mut state)?;
        output.write_all(&scramble(&state, self.key))
    }
}

fn padding(key: u8) -> usize {
    usize::from(key % 32)
}

fn scramble(state: &[u8], key: u8) -> Vec<u8> {
    let mut bytes = [MARKER, &vec![key; 1 + padding(key)]].concat();
    bytes.extend(state.iter().map(|byte| byte ^ key));
    bytes
}

/// Returns `None` if `bytes` are not a scrambled state.
fn unscramble(bytes: &[u8]) -> Option<Vec<u8>> {
    let (&key, rest) = bytes.strip_prefix(MARKER)?.split_first()?;
    let state = rest.get(padding(key)..)?;
    Some(state.iter().map(|byte| byte ^ key).collect())
}

/// Undoes any scrambling, so that the snapshot can be compared with one from a plain [`KvStore`].
pub(super) fn unscrambled(snapshot: &Snapshot) -> Snapshot {
    let plain = || {
        // The layout is an eight-byte header, the session table, and then the state. The header's
        // last four bytes hold the length of the session table.
        let &[.., a, b, c, d] = snapshot.data.first_chunk::<8>()?;
        let start = 8 + u32::from_be_bytes([a, b, c, d]) as usize;
        let (sessions, state) = snapshot.data.split_at_checked(start)?;
        Some(Bytes::from([sessions, &unscramble(state)?].concat()))
    };
    Snapshot {
        data: plain().unwrap_or_else(|| snapshot.data.clone()),
        ..snapshot.clone()
    }
}
