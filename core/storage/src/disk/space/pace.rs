//! Leaves time of the disk to the log.
//!
//! A snapshot writes hundreds of megabytes, and deletes as many. A sync of the log waits behind all
//! that the disk has to do by then. So large files are written and deleted in parts. After each
//! part the disk is free for at least as long as the part took.
//!
//! There is no pause while the log is idle, nor if it grows much meanwhile. Until a snapshot is
//! written, the node keeps both the old and the new value of all that changes, and the log that the
//! snapshot will replace.

/// The bytes by which the log may grow before there is no more time for pauses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Growth {
    pub(crate) min: u64,
    /// The bytes of the file so far, divided by this, are added.
    pub(crate) divisor: u64,
}

/// The growth during a snapshot.
pub(crate) const GROWTH: Growth = Growth {
    min: 32 << 20,
    divisor: 8,
};

/// Decides on the pauses between the parts of one large file. `log_bytes` is always the length
/// of all writes to the log so far.
#[derive(Debug)]
pub(crate) struct Pacer {
    /// What the log had before the first part, and before the current one.
    log_before: u64,
    log_now: u64,
    /// The bytes of all parts so far.
    done: u64,
    /// The length of a pause, in multiples of the part before it.
    pub(crate) pause: u32,
    pub(crate) growth: Growth,
}

impl Pacer {
    pub(crate) fn new(log_bytes: u64) -> Pacer {
        Pacer {
            log_before: log_bytes,
            log_now: log_bytes,
            done: 0,
            pause: 1,
            growth: GROWTH,
        }
    }

    /// Records a part of so many `bytes`. Returns whether a pause follows: the log was written
    /// since the last part, and has not grown much.
    pub(crate) fn pauses_after(&mut self, bytes: u64, log_bytes: u64) -> bool {
        self.done += bytes;
        let is_busy = std::mem::replace(&mut self.log_now, log_bytes) != log_bytes;
        is_busy && !self.is_late(log_bytes)
    }

    /// Whether the log has grown by so much that there is no time for pauses.
    pub(crate) fn is_late(&self, log_bytes: u64) -> bool {
        log_bytes - self.log_before > self.growth.min + self.done / self.growth.divisor
    }
}
