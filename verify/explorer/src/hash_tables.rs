//! Compact hash tables for 128-bit state hashes (*names*) and for integers. They use open
//! addressing, and support neither removal nor iteration.
//!
//! These tables are custom because their memory use limits the size of a search. The standard
//! library's tables (hashbrown) add a control byte to each 16-byte slot, so for most sizes they
//! would need 6 % more memory.

/// A set of *names*, which are 128-bit hashes of states.
#[derive(Default)]
pub struct NameSet {
    slots: Vec<u128>,
    many: usize,
}

impl NameSet {
    /// The number of state hashes in the set.
    pub fn len(&self) -> usize {
        self.many
    }

    /// Whether the set contains this state hash.
    pub fn contains(&self, name: u128) -> bool {
        !self.slots.is_empty() && self.slots[self.slot(name)] == keep(name)
    }

    /// Adds a state hash. Returns false if the set already contained it.
    pub fn insert(&mut self, name: u128) -> bool {
        // Grow the table when it is three quarters full.
        if self.many * 4 >= self.slots.len() * 3 {
            self.grow();
        }
        let slot = self.slot(name);
        let new = self.slots[slot] == 0;
        if new {
            self.slots[slot] = keep(name);
            self.many += 1;
        }
        new
    }

    fn slot(&self, name: u128) -> usize {
        let mask = self.slots.len() - 1;
        let mut at = name as usize & mask;
        while self.slots[at] != 0 && self.slots[at] != keep(name) {
            at = (at + 1) & mask;
        }
        at
    }

    fn grow(&mut self) {
        let size = (self.slots.len() * 2).max(64);
        let old = std::mem::replace(&mut self.slots, vec![0; size]);
        for name in old.into_iter().filter(|&name| name != 0) {
            let slot = self.slot(name);
            self.slots[slot] = name;
        }
    }
}

/// The value to store for the hash `name`. Zero marks an empty slot, so hash 0 is stored as 1.
fn keep(name: u128) -> u128 {
    name.max(1)
}

/// A hash map from `u64` to `u32`. A slot stores `key + 1`, because zero marks an empty slot.
#[derive(Default)]
pub struct NumberMap {
    slots: Vec<(u64, u32)>,
    many: usize,
}

impl NumberMap {
    /// The value of this key.
    pub fn get(&self, key: u64) -> Option<u32> {
        if self.slots.is_empty() {
            return None;
        }
        let (kept, value) = self.slots[self.slot(key)];
        (kept != 0).then_some(value)
    }

    /// Sets the value of this key.
    pub fn insert(&mut self, key: u64, value: u32) {
        if self.many * 4 >= self.slots.len() * 3 {
            let size = (self.slots.len() * 2).max(64);
            let old = std::mem::replace(&mut self.slots, vec![(0, 0); size]);
            for (kept, value) in old.into_iter().filter(|&(kept, _)| kept != 0) {
                let slot = self.slot(kept - 1);
                self.slots[slot] = (kept, value);
            }
        }
        let slot = self.slot(key);
        self.many += usize::from(self.slots[slot].0 == 0);
        self.slots[slot] = (key + 1, value);
    }

    fn slot(&self, key: u64) -> usize {
        let mask = self.slots.len() - 1;
        let mixed = key.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut at = (mixed ^ (mixed >> 32)) as usize & mask;
        while self.slots[at].0 != 0 && self.slots[at].0 != key + 1 {
            at = (at + 1) & mask;
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_set_detects_duplicate_hashes() {
        let mut seen = NameSet::default();
        let names = (0..10_000_u128).map(|n| n * n * 977);
        assert!(names.clone().skip(2).all(|name| seen.insert(name)));
        assert!(
            names
                .clone()
                .skip(2)
                .all(|name| seen.contains(name) && !seen.insert(name))
        );
        assert_eq!(seen.len(), 9_998);
        assert!(!seen.contains(5));
    }

    #[test]
    fn the_map_returns_the_inserted_values() {
        let mut index = NumberMap::default();
        assert_eq!(index.get(0), None);
        (0..10_000).for_each(|n| index.insert(n * 31, n as u32));
        assert!((0..10_000).all(|n| index.get(n * 31) == Some(n as u32)));
        assert_eq!(index.get(5), None);
    }
}
