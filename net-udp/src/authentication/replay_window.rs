//! The sliding window that detects a duplicate sequence number.

/// A datagram is refused if its sequence number is at least this far below the highest one received
/// from its sender.
const WINDOW: u64 = 2048;

/// The window may begin in the middle of a word, so it touches one more word than it fills.
const WORDS: u64 = WINDOW / 64 + 1;

/// Records which recent sequence numbers have arrived.
pub(super) struct ReplayWindow {
    highest: u64,
    /// A ring buffer with one bit per sequence number.
    words: [u64; WORDS as usize],
}

impl ReplayWindow {
    pub(super) fn new() -> ReplayWindow {
        ReplayWindow {
            highest: 0,
            words: [0; WORDS as usize],
        }
    }

    /// Records a sequence number. Returns false if it is a duplicate, or older than the window.
    pub(super) fn add(&mut self, number: u64) -> bool {
        if self.highest.saturating_sub(number) >= WINDOW {
            return false;
        }
        // A sender has one counter for all its receivers, so large jumps are common.
        let (last, word) = (self.highest / 64, number / 64);
        for skipped in (last + 1..=word).take(WORDS as usize) {
            self.words[(skipped % WORDS) as usize] = 0;
        }
        self.highest = self.highest.max(number);
        let (word, bit) = (&mut self.words[(word % WORDS) as usize], 1 << (number % 64));
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_window_agrees_with_a_set_of_all_numbers() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (mut window, mut seen) = (ReplayWindow::new(), BTreeSet::new());
            let mut highest = random.choice([5000, 1 << 63]).unwrap();
            let longest_jump = random.choice([2, 70, 2200, 5000]).unwrap();
            assert!(window.add(highest) && seen.insert(highest));
            for _ in 0..2000 {
                let numbers = [
                    highest + random.u64(..longest_jump),
                    highest - random.u64(..2200),
                ];
                let number = random.choice(numbers).unwrap();
                let is_new = number + WINDOW > highest && seen.insert(number);
                assert_eq!(window.add(number), is_new, "seed {seed}");
                highest = highest.max(number);
            }
        }
    }
}
