//! Exponential backoff for an optimization (GSO batching or pipelining) that is suspended after a
//! loss.
//!
//! Losing adjacent fragments suggests a driver that drops GSO batches, so the sender then suspends
//! GSO for new fragments. It does not do so after a mere timeout, which usually means a busy
//! receiver. The suspension lasts for a number of fragments rather than a time, so that it does not
//! expire between infrequent messages.
//!
//! Some drivers drop GSO batches silently, so a fragment is always retransmitted as a plain
//! datagram.

/// A pause grows to at most this multiple of its initial length.
const MAX_FACTOR: u32 = 256;

/// The backoff is reset once the optimization has worked for `TRUSTED × initial pause length`
/// steps, such as fragments sent. A failure before then doubles the pause.
const TRUSTED: u32 = 4;

/// Pauses an optimization, such as GSO, after a failure. The pause doubles if the optimization
/// fails again soon after resuming.
///
/// The pause is measured in *steps* of work, such as fragments sent. With infrequent messages, a
/// pause measured in time would expire before each message, so each would hit the same failure.
#[derive(Clone, Debug, Default)]
pub(super) struct Backoff {
    /// The length of the latest pause, in steps.
    pause: u32,
    /// The units of work, such as fragments sent, since the latest pause began. The pause is over
    /// when this reaches `pause`; any excess counts the successes since then.
    steps: u32,
}

impl Backoff {
    pub(super) fn is_paused(&self) -> bool {
        self.steps < self.pause
    }

    pub(super) fn step(&mut self) {
        self.steps = self.steps.saturating_add(1);
    }

    /// Begins a pause. `first` is the initial length, in steps. A failure during a pause is
    /// ignored, because it belongs to the incident that caused the pause.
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
