//! Pauses an operation halfway on a helper thread, so that a check can overlap other calls with it.
//!
//! A correct implementation may block those calls until the operation ends, for example because
//! both need one lock. The operation therefore resumes by itself if the check makes no progress.
//! That timeout only shortens the overlap, and never causes a violation.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use super::violation::{Checked, failed, without_panic};
use crate::lock::sync::{JoinHandle, spawn};

const RUNS: &str = "the check can start a thread";

/// How long an operation stays paused while the check makes no progress. It halves whenever it
/// expires, so that an implementation which always blocks does not make the check slow.
pub(super) struct PauseLimit(Duration);

impl PauseLimit {
    const MIN: Duration = Duration::from_millis(10);
    const MAX: Duration = Duration::from_millis(250);

    pub(super) fn new() -> PauseLimit {
        PauseLimit(PauseLimit::MAX)
    }

    /// Whether the limit has expired repeatedly, which suggests blocking and not a busy machine.
    pub(super) fn keeps_expiring(&self) -> bool {
        self.0 <= PauseLimit::MAX / 8
    }
}

/// An operation on a helper thread. Dropping this value resumes the operation, and waits for it.
pub(super) struct Paused<T> {
    /// Each message restarts the timeout, and closing the channel ends the pause.
    progress: Option<Sender<()>>,
    result: Receiver<Checked<T>>,
    thread: Option<JoinHandle>,
}

impl<T: Send + 'static> Paused<T> {
    /// Runs `operation` until it first calls the function that it is given, or until it ends.
    pub(super) fn start(
        &PauseLimit(limit): &PauseLimit,
        operation: impl FnOnce(&mut dyn FnMut()) -> Checked<T> + Send + 'static,
    ) -> Checked<Paused<T>> {
        let ((progress, steps), (ended, result)) = (channel(), channel());
        let (running, has_paused) = channel::<()>();
        let thread = spawn("check", move || {
            let mut channels = Some((running, steps));
            let mut pause = || {
                if let Some((running, steps)) = channels.take() {
                    drop(running);
                    while steps.recv_timeout(limit).is_ok() {}
                }
            };
            let _ = ended.send(without_panic(|| operation(&mut pause)));
        });
        let thread = thread.map_err(failed(RUNS))?;
        let _ = has_paused.recv();
        Ok(Paused {
            progress: Some(progress),
            result,
            thread: Some(thread),
        })
    }

    /// Restarts the timeout. Returns false if the operation is no longer paused.
    pub(super) fn extend(&self) -> bool {
        self.progress.as_ref().is_some_and(|to| to.send(()).is_ok())
    }

    /// Resumes the operation, and returns its result.
    pub(super) fn finish(mut self, limit: &mut PauseLimit) -> Checked<T> {
        if !self.extend() {
            limit.0 = PauseLimit::MIN.max(limit.0 / 2);
        }
        self.progress = None;
        self.result.recv().map_err(failed(RUNS))?
    }
}

impl<T> Drop for Paused<T> {
    fn drop(&mut self) {
        self.progress = None;
        if let Some(thread) = self.thread.take() {
            thread.join();
        }
    }
}
