//! Generates the client requests for both Biglock and etcd, and records the timing of each call.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use biglock_benches::support::stopwatch::{Moment, now};
use bytes::Bytes;

use super::Result;
use super::rows::{Operation, Row};

/// The number of distinct values that clients write. The values vary because a store could skip a
/// write that does not change the key's value.
const VALUES: usize = 1 << 16;

/// Generates the requests for all clients of one run. The run's clock starts at the first request.
pub(super) struct Requests {
    row: Row,
    time: Duration,
    begin: OnceLock<Moment>,
    /// The number of the next key to write, if this run fills the store by writing every key once.
    /// `None` if the run picks keys at random.
    next_key: Option<AtomicUsize>,
    /// Random bytes. Each written value is a slice of them at a random offset.
    random: Bytes,
}

pub(super) enum Request {
    Put(String, Bytes),
    Get(String),
}

/// A finished client call. `begin` and `end` are relative to the first request of the run.
pub(super) struct Call {
    pub(super) begin: Duration,
    pub(super) end: Duration,
    pub(super) error: Option<String>,
}

impl Requests {
    /// Generates requests of the workload `row` until `time` has passed.
    pub(super) fn of(row: Row, time: Duration) -> Requests {
        let random = (0..row.bytes + VALUES).map(|_| fastrand::u8(..));
        Requests {
            row,
            time,
            begin: OnceLock::new(),
            next_key: None,
            random: random.collect(),
        }
    }

    /// Generates one write for each key of the workload `row`, but stops early once `time` is up.
    pub(super) fn filling(mut row: Row, time: Duration) -> Requests {
        row.operation = Operation::Put;
        Requests {
            next_key: Some(AtomicUsize::new(0)),
            ..Requests::of(row, time)
        }
    }

    /// Returns the next request and its start time, or `None` when the run is over.
    pub(super) fn next(&self) -> Option<(Request, Duration)> {
        let number = match &self.next_key {
            Some(next) => next.fetch_add(1, Ordering::Relaxed),
            None => fastrand::usize(..self.row.keys),
        };
        let (key, at) = (format!("key-{number}"), fastrand::usize(..VALUES));
        let request = match self.row.operation {
            Operation::Put => Request::Put(key, self.random.slice(at..at + self.row.bytes)),
            Operation::Get => Request::Get(key),
        };
        let begin = self.elapsed();
        (number < self.row.keys && begin < self.time).then_some((request, begin))
    }

    /// Records a call's end time and checks its result. For a read that found its key, `reply`
    /// holds the length of the value.
    pub(super) fn finish(&self, begin: Duration, reply: Result<Option<usize>>) -> Call {
        let end = self.elapsed();
        let expected = (self.row.operation == Operation::Get).then_some(self.row.bytes);
        let error = match reply {
            Ok(length) if length == expected => None,
            Ok(Some(length)) => Some(format!("a value has {length} bytes")),
            Ok(None) => Some("a key is missing".into()),
            Err(why) => Some(why.to_string()),
        };
        Call { begin, end, error }
    }

    fn elapsed(&self) -> Duration {
        now().since(*self.begin.get_or_init(now))
    }
}
