//! One client that writes all the time, on a thread of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use super::cluster::Write;
use crate::support::processes::spawn;
use crate::support::stopwatch::{Moment, now, pause};

/// The pause between two writes. It leaves the processors to the nodes.
const PAUSE: Duration = Duration::from_millis(1);

/// A write that the cluster has acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Acknowledged {
    pub(super) at: Moment,
    pub(super) took: Duration,
    /// By how much the pause before it was too long.
    pub(super) stall: Duration,
}

pub(super) struct Writer {
    pub(super) acknowledged: Receiver<Acknowledged>,
    stops: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    pub(super) fn start(mut write: Write) -> Writer {
        let (sender, acknowledged) = channel();
        let stops = Arc::new(AtomicBool::new(false));
        let stopped = stops.clone();
        let thread = spawn("writer", move || {
            while !stopped.load(Ordering::Relaxed) {
                let paused = now();
                pause(PAUSE);
                let begin = now();
                if write() {
                    let (at, stall) = (now(), begin.since(paused).saturating_sub(PAUSE));
                    let took = at.since(begin);
                    let _ = sender.send(Acknowledged { at, took, stall });
                }
            }
        });
        Writer {
            acknowledged,
            stops,
            thread: Some(thread),
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stops.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
