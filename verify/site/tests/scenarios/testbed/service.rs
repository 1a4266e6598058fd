//! The state machine and the reader of a testbed's nodes.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::codec::{decode, encode};
use biglock::{Applied, RestoreError, StateMachine};
use biglock_site::{System, locked};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A command or query that tells the node how long it takes, and how long its answer is.
#[derive(Serialize, Deserialize)]
pub struct Call {
    pub number: usize,
    pub work: Duration,
    pub answer_length: usize,
    pub padding: Bytes,
}

impl Call {
    /// The tests' other inputs do not begin with a zero.
    pub fn of(bytes: &[u8]) -> Option<Call> {
        bytes.starts_with(&[0]).then(|| decode(bytes).unwrap())
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Answer {
    pub number: usize,
    /// The number of commands that had run, including this one.
    pub version: usize,
    pub padding: Bytes,
}

/// The answer to a request for a backup: its whole length and a chunk, or an error.
#[derive(Serialize)]
pub enum BackupReply {
    Chunk(u64, Bytes),
    Ended(String),
}

/// The queries that stand in for the requests for a backup's first chunk, and for the rest.
pub(super) const CHUNKS: [&str; 2] = ["first chunk", "last chunk"];

#[derive(Clone)]
pub struct Service {
    system: System,
    ran: Arc<Mutex<Vec<usize>>>,
    version: Arc<AtomicUsize>,
    /// The length of its snapshots, and of the answer to anything but a [`Call`].
    pub(super) answer_length: Arc<AtomicUsize>,
}

impl Service {
    pub(super) fn new(system: System, ran: Arc<Mutex<Vec<usize>>>) -> Service {
        Service {
            system,
            ran,
            version: Arc::default(),
            answer_length: Arc::new(1.into()),
        }
    }

    pub(super) fn read(&self, query: &[u8]) -> Bytes {
        let Some(call) = Call::of(query) else {
            let answer = Bytes::from(vec![7; self.answer_length.load(Relaxed)]);
            let total = 1 + answer.len() as u64;
            return match CHUNKS.iter().position(|it| it.as_bytes() == query) {
                Some(0) => encode(&BackupReply::Chunk(total, answer.slice(..1))).into(),
                Some(_) => encode(&BackupReply::Chunk(total, answer)).into(),
                None => answer,
            };
        };
        if !call.work.is_zero() {
            self.system.sleep(call.work);
        }
        let answer = Answer {
            number: call.number,
            version: self.version.load(Relaxed),
            padding: vec![0; call.answer_length].into(),
        };
        encode(&answer).into()
    }
}

impl StateMachine for Service {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        if let Some(Call { number, .. }) = Call::of(command) {
            let ran = &mut *locked(&self.ran);
            // The first node that applies a command records it.
            let is_first = self.version.fetch_add(1, Relaxed) == ran.len();
            ran.extend(is_first.then_some(number));
        }
        self.read(command)
    }

    fn snapshot(&mut self) -> Bytes {
        self.read(&[])
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn growth_check(&self) -> Option<fn(&[u8]) -> bool> {
        Some(|_| true)
    }
}
