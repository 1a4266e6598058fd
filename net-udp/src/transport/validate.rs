//! Terms that a message can have.

use biglock::Term;

/// Whether a message may have this term now.
pub(super) fn term_is_possible(term: Term) -> bool {
    term.is_possible()
}
