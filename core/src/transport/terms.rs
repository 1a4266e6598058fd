//! Terms that a message or a backup can have. A forged one must not bring the terms near their end:
//! then no further election would be possible, forever.
//!
//! A node accepts every term up to 2^48 at any time. That is more than a cluster reaches in 8,000
//! years with a thousand elections per second. From 2026 on, the limit rises by 2^24 per second. So
//! after a forged message with the highest term, the next elections are possible at once, and the
//! end of the terms is still 30,000 years away.
//!
//! The limit depends only on the time, so a node that was down accepts the term of the others
//! immediately. If its clock is behind, it waits for that time, but only if the term has reached
//! the limit.

use std::time::Duration;

use crate::{Clock, Term};

/// Terms that are always accepted.
const ANY_TIME: u64 = 1 << 48;

/// The further terms for each second.
const PER_SECOND: u64 = 1 << 24;

/// The beginning of 2026, since 1970.
const START: Duration = Duration::from_secs(1_767_225_600);

/// Whether a message or a backup may have this term now.
pub fn term_is_possible(term: Term) -> bool {
    // Usually, the clock is not needed.
    term.0 <= ANY_TIME || term.0 <= limit(Clock::since_1970())
}

/// Checks that a new cluster can begin above this term, which an operator has named.
///
/// # Errors
/// If its nodes would refuse the next one. The text has the remedy.
pub fn check_next_term(term: Term) -> Result<(), String> {
    if term_is_possible(Term(term.0.saturating_add(1))) {
        Ok(())
    } else {
        Err(format!(
            "nodes accept no term above {}: specify the highest fencing token that was issued",
            term.0
        ))
    }
}

fn limit(since_1970: Duration) -> u64 {
    let seconds = since_1970.saturating_sub(START).as_secs();
    ANY_TIME.saturating_add(PER_SECOND.saturating_mul(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(seconds: u64) -> u64 {
        limit(START + Duration::from_secs(seconds))
    }

    #[test]
    fn elections_continue_after_the_highest_term_was_forged() {
        assert_eq!(limit(Duration::ZERO), 1 << 48);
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
