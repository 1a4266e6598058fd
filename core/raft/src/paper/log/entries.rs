//! Shared log entries: the log, the messages and the writes refer to the same entries in memory.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::{Deref, Range};
use std::sync::Arc;

use serde::de::{Deserializer, SeqAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};

use crate::Entry;

/// A slice of immutable log entries that is cheap to clone. A clone refers to the same entries in
/// memory. So entries that are proposed together exist once, however many followers, writes and
/// threads use them.
///
/// Create it `from` a vector, or with `collect`. A [part](Entries::part) keeps all of the original
/// entries in memory.
#[derive(Clone, Default)]
pub struct Entries {
    /// `None` if there are no entries, so that a heartbeat does not allocate.
    all: Option<Arc<Vec<Entry>>>,
    /// The range of `all` that this slice covers.
    part: Range<usize>,
}

impl Entries {
    /// The maximum number of entries in one allocation when entries are added one by one. The limit
    /// exists because log compaction can only free an allocation as a whole.
    pub(crate) const MAX_SHARED: usize = 1024;

    /// The entries in this range, counted from 0.
    ///
    /// # Panics
    /// If the range is out of bounds.
    pub fn part(&self, range: Range<usize>) -> Entries {
        assert!(range.end <= self.len(), "the range is out of bounds");
        let (from, until) = (self.part.start + range.start, self.part.start + range.end);
        if range.is_empty() {
            Entries::default()
        } else {
            Entries {
                all: self.all.clone(),
                part: from..until,
            }
        }
    }

    /// Appends `entry` in place. Returns `entry` to the caller instead if the allocation is shared
    /// or full, or if it holds removed entries, which each new entry would keep alive for longer.
    pub(crate) fn push(&mut self, entry: Entry) -> Option<Entry> {
        match self.all.as_mut().and_then(Arc::get_mut) {
            Some(all) if self.part == (0..all.len()) && all.len() < Entries::MAX_SHARED => {
                all.push(entry);
                self.part.end += 1;
                None
            }
            _ => Some(entry),
        }
    }
}

impl Deref for Entries {
    type Target = [Entry];

    #[cfg_attr(not(debug_assertions), inline)]
    fn deref(&self) -> &[Entry] {
        self.all.as_ref().map_or(&[], |all| &all[self.part.clone()])
    }
}

impl From<Vec<Entry>> for Entries {
    fn from(mut all: Vec<Entry>) -> Entries {
        // Release spare capacity, because the entries may stay in memory for a long time.
        all.shrink_to_fit();
        let part = 0..all.len();
        let all = Some(all).filter(|all| !all.is_empty()).map(Arc::new);
        Entries { all, part }
    }
}

impl FromIterator<Entry> for Entries {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Entries {
        Vec::from_iter(entries).into()
    }
}

impl<'a> IntoIterator for &'a Entries {
    type Item = &'a Entry;
    type IntoIter = std::slice::Iter<'a, Entry>;

    fn into_iter(self) -> std::slice::Iter<'a, Entry> {
        self.iter()
    }
}

// Equality and hashes depend on the entries only, not on how they are shared.

impl PartialEq for Entries {
    fn eq(&self, other: &Entries) -> bool {
        **self == **other
    }
}

impl Eq for Entries {}

impl Hash for Entries {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl Serialize for Entries {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(to)
    }
}

/// Deserialises entries without trusting the length prefix, so that a forged length cannot cause a
/// large allocation. Serde's implementation for `Vec` would reserve up to 1 MiB.
impl<'de> Deserialize<'de> for Entries {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Entries, D::Error> {
        struct Sent;

        impl<'de> Visitor<'de> for Sent {
            type Value = Entries;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("entries")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut all: A) -> Result<Entries, A::Error> {
                // Reserve space for at most four entries. Most messages have only a few, so they
                // get the exact capacity and need no reallocation in `shrink_to_fit`.
                let announced = all.size_hint().unwrap_or(0);
                let mut entries = Vec::with_capacity(announced.min(4));
                while let Some(entry) = all.next_element()? {
                    entries.push(entry);
                }
                Ok(entries.into())
            }
        }

        from.deserialize_seq(Sent)
    }
}
