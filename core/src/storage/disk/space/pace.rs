//! Leaves time of the disk to the log.
//!
//! A snapshot writes hundreds of megabytes, and deletes as many. A sync of the log waits behind all
//! that the disk has to do by then. So large files are written and deleted in parts. After each
//! part the disk is free for at least as long as the part took.
//!
//! There is no pause while the log is idle, nor if it grows much meanwhile. Until a snapshot is
//! written, the node keeps both the old and the new value of all that changes, and the log that the
//! snapshot will replace.

use std::io;
use std::time::Duration;

use super::shared::{DiskState, Shared, WaiterKind};
use crate::Time;
use crate::lock::WaitState;

/// The bytes by which the log may grow before there is no more time for pauses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Growth {
    pub(super) least: u64,
    /// This part of the bytes that were written meanwhile is added.
    pub(super) part: u64,
}

/// The growth during a snapshot.
const GROWTH: Growth = Growth {
    least: 32 << 20,
    part: 8,
};

/// Writes of so long ago hardly count for the current rate of the log.
const RECENT: Duration = Duration::from_millis(100);

/// How much is written to the log.
#[derive(Debug, Default)]
pub(super) struct Load {
    /// The bytes so far.
    bytes: u64,
    /// The bytes a second after the last write, and the time of that.
    rate: f64,
    written: Time,
}

impl Load {
    /// Records a write of so many bytes.
    pub(super) fn add(&mut self, now: Time, bytes: usize) {
        self.bytes += bytes as u64;
        self.rate = self.rate_at(now) + bytes as f64 / RECENT.as_secs_f64();
        self.written = now;
    }

    /// The recent bytes a second. The rate decreases by the same factor in each period.
    pub(super) fn rate_at(&self, now: Time) -> f64 {
        let periods = now.since(self.written).div_duration_f64(RECENT);
        self.rate * (-periods).exp()
    }
}

/// The bytes that were written to the log so far.
fn log_bytes(shared: &Shared) -> u64 {
    shared.enter("measure the log", |state| state.load.bytes)
}

/// The parts of one large file.
#[derive(Debug)]
pub(super) struct Parts {
    pub(super) shared: Shared,
    /// What the log had before the first part, and before the current one.
    log_before: u64,
    log_now: u64,
    /// The bytes of all parts so far.
    done: u64,
    /// The length of a pause, in multiples of the part before it.
    pause: u32,
    growth: Growth,
}

impl Parts {
    pub(super) fn new(shared: &Shared) -> Parts {
        let log_bytes = log_bytes(shared);
        Parts {
            shared: shared.clone(),
            log_before: log_bytes,
            log_now: log_bytes,
            done: 0,
            pause: 1,
            growth: GROWTH,
        }
    }

    /// Lets the log grow by another length.
    pub(super) fn with_growth(self, growth: Growth) -> Parts {
        Parts { growth, ..self }
    }

    /// Makes each pause so many times as long as the part before it.
    pub(super) fn with_pause(self, pause: u32) -> Parts {
        Parts { pause, ..self }
    }

    /// Has the disk do a part of so many bytes, and leaves the disk to the log after that.
    pub(super) fn run(
        &mut self,
        bytes: u64,
        part: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let shared = self.shared.clone();
        let begin = shared.monitor.clock().now();
        part()?;
        self.done += bytes;
        shared.enter("leave the disk to the log", |section| {
            if !self.yields(section.load.bytes) {
                return;
            }
            let end = section.now() + section.now().since(begin) * self.pause;
            let ended = move |state: &DiskState, now| match state.closed || end <= now {
                true => WaitState::Ready(()),
                false => WaitState::NotBefore(Some(end)),
            };
            section.wait_checked(WaiterKind::Pausing, "the end of a pause for the log", ended);
        });
        Ok(())
    }

    /// Whether the log was written since the last call, and has not grown much.
    fn yields(&mut self, log_bytes: u64) -> bool {
        let is_busy = std::mem::replace(&mut self.log_now, log_bytes) != log_bytes;
        is_busy && !self.are_late_at(log_bytes)
    }

    /// Whether the log has grown by so much that there is no time for pauses.
    pub(super) fn are_late(&self) -> bool {
        self.are_late_at(log_bytes(&self.shared))
    }

    fn are_late_at(&self, log_bytes: u64) -> bool {
        log_bytes - self.log_before > self.growth.least + self.done / self.growth.part
    }
}

#[cfg(test)]
mod tests {
    use std::thread::Builder;

    use super::*;
    use crate::storage::disk::tests::{FakeDisk, log_written, pass_time, shared};

    #[test]
    fn only_a_busy_log_slows_down_a_large_file() {
        let shared = shared(FakeDisk::default());
        let [mut one, mut other] = [(); 2].map(|()| Parts::new(&shared));
        (one.done, other.done) = (100 * GROWTH.part, 99 * GROWTH.part);
        assert!(!one.yields(0));
        let grown = GROWTH.least + 100;
        // The log has grown too much since the other file began.
        assert!(one.yields(grown) && !other.yields(grown));
        assert!(!one.yields(grown));
    }

    #[test]
    fn a_closed_storage_ends_all_waits() {
        let pause = |shared: &Shared| {
            let slow = || {
                log_written(shared, 1);
                pass_time(shared);
                Ok(())
            };
            Parts::new(shared).run(1, slow).unwrap();
        };
        let shared = shared(FakeDisk::default());
        let waiting = shared.clone();
        let thread = Builder::new().spawn(move || pause(&waiting)).unwrap();
        shared.close();
        thread.join().unwrap();
        pause(&shared);
    }
}
