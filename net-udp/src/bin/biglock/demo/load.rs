//! The demo's workload: clients that write while nodes are being killed, and verify their writes at
//! the end.
//!
//! Each client appends a sequence of numbers to its own keys. Every acknowledged number must be
//! present exactly once, and in order. All clients also increment a shared counter by
//! compare-and-swap, and its final value must match the number of acknowledged swaps. A write that
//! got no reply is "in doubt": it may have been applied once or not at all.

mod expected_writes;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::Context;
use biglock_udp::{ClientConfig, ClientError, KvClient, Swapped};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use serde::Serialize;

use super::safety_checks::SafetyViolation;
use expected_writes::{ClientWrites, Counter};

/// The key of the shared counter.
const COUNTER: &str = "counter";

/// How long a client pauses between iterations, to leave some CPU time for elections.
const REST: Duration = Duration::from_millis(2);

/// A client tries to increment the shared counter once per this many appends.
const APPENDS_PER_SWAP: u64 = 3;
/// A client reads back and checks its own writes once per this many appends.
const APPENDS_PER_READ: u64 = 10;

/// A handle to the client threads. Dropping it or calling `finish` stops them.
pub struct Load {
    clients: Vec<JoinHandle<anyhow::Result<Written>>>,
    config: ClientConfig,
    acknowledged: Arc<AtomicU64>,
    /// Dropping this sender stops the clients.
    stop: Sender<()>,
}

/// What the clients wrote.
#[derive(Default)]
struct Written {
    writes: Vec<ClientWrites>,
    counter: Counter,
    reads: u64,
    unanswered: u64,
}

/// Statistics from the verification of the clients' writes at the end of the demo.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CheckedWrites {
    /// The number of clients.
    pub clients: usize,
    /// Acknowledged appends; each was found exactly once.
    pub appends: u64,
    /// Acknowledged compare-and-swaps; each was counted exactly once.
    pub swaps: u64,
    /// Reads during the rounds; each returned all earlier writes of its client.
    pub reads: u64,
    /// Requests without an answer in time; none was applied twice.
    pub unanswered: u64,
}

impl Load {
    /// Starts `clients` threads, each with its own client that writes to the cluster.
    pub fn start(config: ClientConfig, clients: u64) -> anyhow::Result<Load> {
        let (stop, stopped) = crossbeam_channel::bounded(0);
        let acknowledged = Arc::new(AtomicU64::new(0));
        let start = |number: u64| {
            let kv = KvClient::connect(config.clone())?;
            let (stopped, acknowledged) = (stopped.clone(), acknowledged.clone());
            thread::Builder::new()
                .name(format!("client {number}"))
                .spawn(move || write(kv, number, &stopped, &acknowledged))
                .context("cannot start a thread for a client")
        };
        Ok(Load {
            clients: (1..=clients).map(start).collect::<anyhow::Result<_>>()?,
            config,
            acknowledged,
            stop,
        })
    }

    /// The number of writes that were acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops the clients and verifies their writes on a background thread. Returns the channel on
    /// which the result arrives.
    pub fn finish(self) -> anyhow::Result<Receiver<anyhow::Result<CheckedWrites>>> {
        let (sender, receiver) = crossbeam_channel::bounded(1);
        thread::Builder::new()
            .name("final check".into())
            .spawn(move || {
                let _ = sender.send(self.check());
            })
            .context("cannot start a thread for the final check")?;
        Ok(receiver)
    }

    fn check(self) -> anyhow::Result<CheckedWrites> {
        drop(self.stop);
        let mut all = Written::default();
        let clients = self.clients.len();
        for client in self.clients {
            let written = client.join().ok().context("a client panicked")??;
            all.writes.extend(written.writes);
            all.counter.add(&written.counter);
            all.reads += written.reads;
            all.unanswered += written.unanswered;
        }
        let kv = KvClient::connect(self.config)?;
        let mut appends = 0;
        for writes in &all.writes {
            for key_writes in writes.keys() {
                let value = kv.get(key_writes.key()).context("the final check failed")?;
                key_writes
                    .check(value.as_deref())
                    .map_err(SafetyViolation::new)?;
                appends += key_writes.acknowledged();
            }
        }
        let value = kv.get(COUNTER).context("the final check failed")?;
        all.counter
            .check(value.as_deref())
            .map_err(SafetyViolation::new)?;
        Ok(CheckedWrites {
            clients,
            appends,
            swaps: all.counter.acknowledged,
            reads: all.reads,
            unanswered: all.unanswered,
        })
    }
}

/// Runs one client until it is stopped.
fn write(
    kv: KvClient,
    number: u64,
    stopped: &Receiver<()>,
    acknowledged: &AtomicU64,
) -> anyhow::Result<Written> {
    let mut writes = ClientWrites::new(number);
    let mut counter = Counter::default();
    let (mut reads, mut unanswered) = (0, 0);
    let count = |done: Result<bool, ClientError>, unanswered: &mut u64| match done {
        Ok(true) => {
            acknowledged.fetch_add(1, Ordering::Relaxed);
            Ok(true)
        }
        Ok(false) => Ok(false),
        Err(error @ (ClientError::TimedOut { .. } | ClientError::SessionExpired)) => {
            *unanswered += 1;
            Err(error.may_have_run())
        }
        // No other error is expected, because the demo sends only small, valid commands. Treat the
        // write as possibly applied.
        Err(_) => Err(true),
    };
    let mut expected = None;
    for iteration in 1.. {
        let append = writes.next_append();
        let done = kv.append(append.key, append.value).map(|()| true);
        writes.append_was(count(done, &mut unanswered));

        if iteration % APPENDS_PER_SWAP == 1 {
            let (old, new) = Counter::step(expected);
            let swapped = kv.compare_and_swap(COUNTER, old, new.to_string());
            let done = swapped.map(|swapped| match swapped {
                Swapped::Done => {
                    expected = Some(new);
                    true
                }
                // Another client incremented the counter first. Expect its value in the next swap.
                Swapped::Found(value) => {
                    expected = Counter::read(value.as_deref());
                    false
                }
            });
            counter.swap_was(count(done, &mut unanswered));
        }
        if iteration % APPENDS_PER_READ == 1 {
            let key_writes = writes.key_writes();
            match kv.get(key_writes.key()) {
                Ok(value) => {
                    key_writes
                        .check(value.as_deref())
                        .map_err(SafetyViolation::new)?;
                    reads += 1;
                }
                Err(_) => unanswered += 1,
            }
        }
        if stopped.recv_timeout(REST) == Err(RecvTimeoutError::Disconnected) {
            break;
        }
    }
    Ok(Written {
        writes: vec![writes],
        counter,
        reads,
        unanswered,
    })
}
