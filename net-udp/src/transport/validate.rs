//! Terms that a message can have. A forged message must not bring the terms near their end: then no
//! further election would be possible, forever.
//!
//! A node accepts every term up to 2^48 at any time. That is more than a cluster reaches in 8,000
//! years with a thousand elections per second. From 2026 on, the limit rises by 2^24 per second. So
//! after a forged message with the highest term, the next elections are possible at once, and the
//! end of the terms is still 30,000 years away.
//!
//! The limit depends only on the time, so a node that was down accepts the term of the others
//! immediately. If its clock is behind, it waits for that time, but only if the term has reached
//! the limit.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use biglock::Term;

/// Terms that are always accepted.
const ANY_TIME: u64 = 1 << 48;

/// The further terms for each second.
const PER_SECOND: u64 = 1 << 24;

/// The beginning of 2026, since 1970.
const START: Duration = Duration::from_secs(1_767_225_600);

/// Whether a message may have this term now.
#[allow(
    clippy::disallowed_methods,
    reason = "all nodes must have about the same limit, also after a restart"
)]
pub(super) fn term_is_possible(term: Term) -> bool {
    // Usually, the clock is not needed.
    term.0 <= ANY_TIME || term.0 <= limit(SystemTime::now())
}

fn limit(now: SystemTime) -> u64 {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = since.saturating_sub(START).as_secs();
    ANY_TIME.saturating_add(PER_SECOND.saturating_mul(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(seconds: u64) -> u64 {
        limit(UNIX_EPOCH + START + Duration::from_secs(seconds))
    }

    #[test]
    fn elections_continue_after_the_highest_term_was_forged() {
        assert_eq!(limit(UNIX_EPOCH), 1 << 48);
        assert!(after(1) >= after(0) + 1_000_000);
        let thousand_years = 1000 * 366 * 24 * 3600;
        assert!(after(thousand_years) < u64::MAX / 16);
    }

    #[test]
    fn a_term_near_the_end_is_impossible() {
        assert!(term_is_possible(Term(0)));
        assert!(term_is_possible(Term(1 << 48)));
        assert!(!term_is_possible(Term(1 << 62)));
        assert!(!term_is_possible(Term(u64::MAX)));
    }
}
