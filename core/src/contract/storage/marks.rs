//! Checks that a storage keeps the marks, which an encoded batch omits.

use super::{Check, with_entries};
use crate::contract::samples::WIDE;
use crate::contract::violation::{Checked, same};
use crate::raft::{ClusterId, Marks, NodeId, Stored};

const MARKS: &str = "`load` returns the latest `Batch::marks` with `Stored::set_marks` (an \
    encoded batch omits them, so store them separately)";

/// Writes marks alone, with a new term, and with entries, and then batches without marks.
pub(super) fn run(check: &mut Check<'_>) -> Checked {
    let (commit, next) = (check.expected.log.last(), check.last() + 1);
    let mut marks = Marks {
        commit,
        heard: commit.index,
        common: commit.index,
        voters: u64::MAX,
        predecessor: Some(ClusterId(WIDE + 1)),
        contradicted_by: Some(NodeId(WIDE + 1)),
    };
    let new_term = check.next_term(None);
    let entries = with_entries(new_term.clone(), next, 3);
    for mut batch in [check.batch(), new_term, entries] {
        marks.heard += 1;
        batch.marks = Some(Box::new(marks));
        check.write(batch)?;
        check.restart()?;
    }
    check.append(1)?;
    check.compact(2, 0)
}

/// A storage that was given no marks yet may return none or empty ones.
pub(super) fn compare(expected: &Stored, found: &Stored) -> Checked {
    let [expected, found] = [expected, found].map(|stored| stored.marks().unwrap_or_default());
    same(MARKS, expected, found)
}
