//! The keys of the store, in pages.

use super::snapshot::Map;

/// The maximum size of a page with several keys, in bytes.
const MAX_BYTES: usize = 1 << 20;

/// Consecutive keys with a common prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyPage {
    /// The keys, in the order of their bytes.
    pub keys: Vec<String>,
    /// Whether further keys have the prefix.
    pub has_more: bool,
}

impl KeyPage {
    /// The key after which the next page begins. `None` if this is the last page.
    pub fn next_after(&self) -> Option<&str> {
        let last = self.keys.last().filter(|_| self.has_more);
        last.map(String::as_str)
    }

    pub(super) fn of(map: &Map, prefix: &str, after: Option<&str>, limit: usize) -> KeyPage {
        let start = after.map_or(prefix, |after| after.max(prefix));
        let keys = map.iter_from::<str>(start).map(|(key, _)| &**key);
        let keys = keys.skip_while(|key| Some(*key) == after);
        let (mut page, mut bytes) = (KeyPage::default(), 0);
        for key in keys.take_while(|key| key.starts_with(prefix)) {
            // With the length that precedes an encoded key.
            bytes += 8 + key.len();
            if !page.keys.is_empty() && (page.keys.len() >= limit || bytes > MAX_BYTES) {
                page.has_more = true;
                break;
            }
            page.keys.push(key.into());
        }
        page
    }
}
