//! The pairs from a key on.

use std::borrow::Borrow;

use super::{CowMap, Node, part_of};

impl<K, V> CowMap<K, V> {
    /// The pairs whose keys are not below `start`, in order. Skipping the others takes logarithmic
    /// time.
    pub fn iter_from<'a, Q: Ord + ?Sized>(
        &'a self,
        start: &'a Q,
    ) -> impl Iterator<Item = (&'a K, &'a V)>
    where
        K: Borrow<Q>,
    {
        // In reverse order.
        let mut left = vec![&*self.root];
        let leaves = std::iter::from_fn(move || {
            loop {
                match left.pop()? {
                    Node::Leaf(pairs) => return Some(pairs),
                    Node::Inner(parts) => {
                        let from_start = &parts[part_of(parts, start)..];
                        left.extend(from_start.iter().rev().map(|(_, part)| &**part));
                    }
                }
            }
        });
        let pairs = leaves.flatten().map(|(key, value)| (key, value));
        pairs.skip_while(move |(key, _)| (*key).borrow() < start)
    }
}
