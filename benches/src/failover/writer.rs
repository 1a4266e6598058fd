//! Clients that write all the time, each on a thread of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use super::cluster::Write;
use crate::support::processes::spawn;
use crate::support::stopwatch::{Moment, now, pause};

/// A client's pause between writes, which leaves CPU time for the nodes.
const PAUSE: Duration = Duration::from_millis(1);

/// A write that the cluster has acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Acknowledged {
    pub(super) at: Moment,
    pub(super) took: Duration,
    /// The index of the client that sent the write.
    pub(super) writer: usize,
}

pub(super) struct Writers {
    /// Receives the outcome of every write by any client. `None` means that the write failed.
    pub(super) writes: Receiver<Option<Acknowledged>>,
    stops: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    pub(super) fn start(clients: Vec<Write>) -> Writers {
        let (sender, writes) = channel();
        let stops = Arc::new(AtomicBool::new(false));
        let start = |(writer, mut write): (usize, Write)| {
            let (sender, stops) = (sender.clone(), stops.clone());
            spawn("writer", move || {
                while !stops.load(Ordering::Relaxed) {
                    pause(PAUSE);
                    let (begin, is_written, at) = (now(), write(), now());
                    let took = at.since(begin);
                    let _ = sender.send(is_written.then_some(Acknowledged { at, took, writer }));
                }
            })
        };
        Writers {
            threads: clients.into_iter().enumerate().map(start).collect(),
            writes,
            stops,
        }
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.stops.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
