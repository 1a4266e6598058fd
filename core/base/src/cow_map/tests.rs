//! The map against the one of the standard library.

use std::collections::BTreeMap;

use super::*;
use crate::codec;

type Map = CowMap<u32, u64>;
type Model = BTreeMap<u32, u64>;

fn assert_equal(map: &Map, model: &Model) {
    assert_eq!(map.len(), model.len());
    assert!(map.iter().eq(model.iter()), "{map:?} {model:?}");
    assert_eq!(map.first(), model.first_key_value());
    assert_eq!(*map, model.clone().into_iter().collect());
    let bytes = codec::encode(map);
    assert_eq!(bytes, codec::encode(model));
    assert_eq!(codec::decode(&bytes).as_ref(), Ok(map));
}

/// Checks the shape of a subtree with keys from `low` on. Returns its depth.
fn depth(node: &Node<u32, u64>, low: u32, is_root: bool) -> usize {
    assert!(node.len() <= MAX_ELEMENTS);
    match node {
        Node::Leaf(pairs) => {
            assert!(is_root || pairs.len() >= MIN_ELEMENTS);
            assert!(pairs.iter().all(|(key, _)| *key >= low));
            1
        }
        Node::Inner(parts) => {
            assert!(parts.len() >= if is_root { 2 } else { MIN_ELEMENTS });
            let depths = parts.iter().enumerate().map(|(at, (key, part))| {
                let low = if at == 0 { low } else { *key };
                depth(part, low, false)
            });
            let depths: Vec<usize> = depths.collect();
            assert!(depths.iter().all(|depth| *depth == depths[0]));
            depths[0] + 1
        }
    }
}

/// Grows and shrinks a map by random changes, and keeps clones of earlier states. Each clone must
/// stay as it was.
#[test]
fn it_equals_an_ordinary_map_and_so_do_its_clones() {
    let mut random = fastrand::Rng::with_seed(7);
    let (mut map, mut model) = (Map::default(), Model::new());
    let mut clones = Vec::new();
    let mut deepest = 0;
    for step in 0..40_000_u64 {
        let key = random.u32(..2000);
        // The map grows for 10,000 steps, and shrinks in the next 10,000.
        let grows = step / 10_000 % 2 == 0;
        if random.u32(..10) < if grows { 8 } else { 1 } {
            let old = map.insert(key, step);
            assert_eq!(old, model.insert(key, step));
        } else if random.bool() {
            let (value, other) = (map.get_mut(&key), model.get_mut(&key));
            assert_eq!(value, other);
            value.into_iter().chain(other).for_each(|value| *value += 1);
        } else {
            assert_eq!(map.remove(&key), model.remove(&key));
        }
        assert_eq!(map.get(&key), model.get(&key));
        if step % 1000 == 0 {
            clones.push((map.clone(), model.clone()));
            deepest = deepest.max(depth(&map.root, 0, true));
        }
    }
    assert!(deepest > 3, "nodes were split and joined on several levels");
    clones.push((map, model));
    for (map, model) in &clones {
        depth(&map.root, 0, true);
        assert_equal(map, model);
    }
}

#[test]
fn it_is_empty_after_its_last_key_is_removed() {
    let mut map = Map::default();
    for key in 0..500 {
        map.insert(key, 1);
    }
    depth(&map.root, 0, true);
    for key in 0..500 {
        assert_eq!(map.remove(&key), Some(1));
        assert_eq!(map.remove(&key), None);
    }
    assert_equal(&map, &Model::new());
    assert_eq!(depth(&map.root, 0, true), 1);
}

/// The addresses of the leaves, in the order of their keys.
fn leaves(node: &Arc<Node<u32, u32>>, found: &mut Vec<*const Node<u32, u32>>) {
    match &**node {
        Node::Leaf(_) => found.push(Arc::as_ptr(node)),
        Node::Inner(parts) => parts.iter().for_each(|(_, part)| leaves(part, found)),
    }
}

/// What a clone shares must stay shared, or a snapshot would copy the whole state.
#[test]
fn a_change_copies_only_the_path_to_its_key() {
    let mut map: CowMap<u32, u32> = (0..1000).map(|key| (key, key)).collect();
    let frozen = map.clone();
    assert!(Arc::ptr_eq(&frozen.root, &map.root));
    map.remove(&1000);
    map.get_mut(&1000);
    assert!(Arc::ptr_eq(&frozen.root, &map.root), "nothing has changed");
    map.insert(500, 0);
    let (mut before, mut after) = (Vec::new(), Vec::new());
    leaves(&frozen.root, &mut before);
    leaves(&map.root, &mut after);
    let copied = before.iter().zip(&after).filter(|(a, b)| a != b).count();
    assert_eq!((before.len(), copied), (after.len(), 1));
}

/// A snapshot that keeps what it has written would double the memory of all changes.
#[test]
fn a_change_copies_nothing_that_was_released() {
    let mut map: CowMap<u32, u32> = (0..1000).map(|key| (key, key)).collect();
    let (mut before, mut after) = (Vec::new(), Vec::new());
    leaves(&map.root, &mut before);
    let mut next = 0;
    let released = map.clone().release_each(|key, value| {
        assert_eq!(
            (*key, *value),
            (next, next),
            "it has the state of the clone"
        );
        next += 1;
        if next == 500 {
            map.insert(100, 0);
            map.insert(900, 0);
        }
        Ok::<(), ()>(())
    });
    assert_eq!((released, next), (Ok(()), 1000));
    leaves(&map.root, &mut after);
    let copied = before.iter().zip(&after).filter(|(a, b)| a != b).count();
    assert_eq!(copied, 1, "only the leaf that had not been visited");

    let failed = map.release_each(|key, _| if *key < 10 { Ok(()) } else { Err(*key) });
    assert_eq!(failed, Err(10));
}
