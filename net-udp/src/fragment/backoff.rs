//! Suspends a faster way of sending after it has failed.

/// A pause grows to at most this many times its first length.
const MAX_FACTOR: u32 = 256;

/// Failures are forgotten after this many times the first length without one.
const TRUSTED: u32 = 4;

/// Pauses that double while failures follow each other closely. They count steps of work and not
/// time, or each message on a quiet path would fail anew.
#[derive(Clone, Debug, Default)]
pub(super) struct Backoff {
    /// The length of the latest pause, and the steps since it began.
    pause: u32,
    steps: u32,
}

impl Backoff {
    pub(super) fn is_paused(&self) -> bool {
        self.steps < self.pause
    }

    pub(super) fn step(&mut self) {
        self.steps = self.steps.saturating_add(1);
    }

    /// Begins a pause of at least `first` steps. A failure during a pause is part of its cause.
    pub(super) fn fail(&mut self, first: u32) {
        self.pause = match self.steps.checked_sub(self.pause) {
            None => return,
            Some(successes) if successes >= TRUSTED * first => first,
            Some(_) => (2 * self.pause).clamp(first, MAX_FACTOR * first),
        };
        self.steps = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_success_resets_them() {
        let mut backoff = Backoff::default();
        let mut pause_after = |successes: u32| {
            (0..successes).for_each(|_| backoff.step());
            backoff.fail(2);
            backoff.fail(2);
            std::iter::from_fn(|| backoff.is_paused().then(|| backoff.step())).count()
        };
        let pauses = [0, 7, 0, 0, 0, 0, 0, 0, 0, 0, 8].map(&mut pause_after);
        assert_eq!(pauses, [2, 4, 8, 16, 32, 64, 128, 256, 512, 512, 2]);
    }
}
