//! Limits the number of commands that one thread has in flight.

use std::ops::Range;

/// The progress of one call of [`commit`](crate::MeasuredCluster::commit).
pub struct Window {
    next: u64,
    replied: u64,
    end: u64,
    in_flight: u64,
}

impl Window {
    /// Creates a sliding window over the command `numbers`, with at most `in_flight` outstanding.
    pub fn new(numbers: Range<u64>, in_flight: usize) -> Window {
        Window {
            next: numbers.start,
            replied: numbers.start,
            end: numbers.end,
            in_flight: in_flight as u64,
        }
    }

    /// Returns the numbers of the commands that may be proposed now, and marks them as in flight.
    pub fn open(&mut self) -> Range<u64> {
        let until = self.end.min(self.replied + self.in_flight);
        let open = self.next..until;
        self.next = until;
        open
    }

    /// Records a reply. Replies arrive in proposal order, because the leader never changes.
    ///
    /// # Panics
    /// If this is not the reply to the oldest command in flight.
    pub fn reply(&mut self, number: u64) {
        assert_eq!(number, self.replied, "the reply to the next command");
        assert!(number < self.next, "a command that was proposed");
        self.replied += 1;
    }

    /// Whether all replies have arrived.
    pub fn is_over(&self) -> bool {
        self.replied == self.end
    }
}
