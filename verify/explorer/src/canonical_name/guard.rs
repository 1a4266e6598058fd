//! Guards against field types that could give two different states the same hash (*fingerprint*).
//!
//! The hasher sees only primitive values, so it could make two mistakes. It could treat a list of
//! node IDs as a set, and ignore the list's order. It could also treat an unrelated `i64` field as
//! a node ID, and permute that field along with the real IDs. Either mistake would merge different
//! states and silently leave the search incomplete. This module detects both cases in the derived
//! `Debug` output, which shows the types even of private fields.

use std::fmt::Debug;
use std::hash::Hash;

use super::Recording;

/// The prefix of a node ID in `Debug` output.
const NODE_ID: &str = "NodeId(";

/// The two types of queued disk read. `assert_unambiguous` accepts lists of these types as an
/// exception.
///
/// It normally rejects a list whose elements start with a node ID, because the state hash could
/// ignore the list's order. A list of `OutgoingChunk` is always hashed in order, and so is a list
/// of up to two `EntriesToRead`. A longer list of `EntriesToRead` is a known limitation: reordering
/// the elements before the last one does not change the hash.
const QUEUED_WORK: [&str; 2] = ["EntriesToRead ", "OutgoingChunk "];

/// Panics if the state hash would mistake a list in `value` for a set, or a number for a node ID.
pub(crate) fn assert_unambiguous(value: &(impl Hash + Debug)) {
    let text = format!("{value:?}");
    for list in text.split('[').skip(1) {
        // The text up to the first comma or bracket is the first field of the first element.
        let first_field = list.split([',', ']']).next().unwrap_or(list);
        assert!(
            !starts_with_node_id(first_field),
            "the fingerprint ignores the order of the list `[{first_field}, ..]`, so the search \
             could miss states: use a set or a map, or store a position before each ID"
        );
    }
    let mut recording = Recording::default();
    value.hash(&mut recording);
    let taken_for_ids = (0..recording.0.len()).filter(|&at| recording.is_node(at));
    assert!(
        taken_for_ids.count() <= text.matches(NODE_ID).count(),
        "the fingerprint mistakes a number for a node ID, so the search could miss states: use \
         a type other than `i64` for it in {text}"
    );
}

fn starts_with_node_id(element: &str) -> bool {
    element.contains(NODE_ID) && !QUEUED_WORK.iter().any(|name| element.starts_with(name))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use biglock::{NodeId, Term};

    use super::super::{FIRST_NODE, IDENTITY, names};
    use super::*;

    const A: NodeId = NodeId(FIRST_NODE);
    const B: NodeId = NodeId(FIRST_NODE + 1);

    #[test]
    #[should_panic(expected = "ignores the order of the list")]
    fn a_list_of_node_ids_is_rejected_because_its_order_is_lost() {
        assert_eq!(
            names(&vec![A, B], &[IDENTITY]),
            names(&vec![B, A], &[IDENTITY])
        );
        assert_unambiguous(&vec![A, B]);
    }

    #[test]
    #[should_panic(expected = "ignores the order of the list")]
    fn a_list_that_looks_like_a_map_is_rejected() {
        let (a, b) = ((A, None::<u8>), (B, None));
        assert_eq!(
            names(&vec![a, b], &[IDENTITY]),
            names(&vec![b, a], &[IDENTITY])
        );
        assert_unambiguous(&vec![a, b]);
    }

    #[test]
    #[should_panic(expected = "mistakes a number for a node ID")]
    fn an_i64_in_the_range_of_node_ids_is_rejected_because_it_is_renamed() {
        let (a, b) = (A.0.cast_signed(), B.0.cast_signed());
        assert_eq!(names(&a, &[[1, 0, 2, 3, 4]]), names(&b, &[IDENTITY]));
        assert_unambiguous(&(B, a));
    }

    #[test]
    fn a_term_in_the_range_of_node_ids_is_accepted_because_it_is_not_renamed() {
        let swapped = names(&(A, Term(A.0)), &[[1, 0, 2, 3, 4]]);
        assert_eq!(swapped, names(&(B, Term(A.0)), &[IDENTITY]));
        assert_unambiguous(&(B, Term(A.0)));
    }

    #[test]
    fn sets_maps_and_numbered_lists_are_accepted() {
        let numbered = |first, second| vec![(0_u64, first), (1, second)];
        assert_ne!(
            names(&numbered(A, B), &[IDENTITY]),
            names(&numbered(B, A), &[IDENTITY])
        );
        let map = BTreeMap::from([(A, Term(A.0))]);
        assert_unambiguous(&(BTreeSet::from([A, B]), map, numbered(B, A)));
    }
}
