//! A replicated key-value store: the state machine of the examples, and a starting point for your
//! own.
//!
//! Every node runs a [`KvStore`]. A client proposes a [`Command`]. When it is committed, every node
//! applies it, and the client receives the [`Reply`]. A read calls
//! [`Node::read_barrier`](crate::Node::read_barrier), and then reads the local store:
//!
//! ```
//! use biglock::kv::{Command, KvStore, Reply};
//! use biglock::{Config, LocalNetwork, MemoryStorage, Node};
//! # use std::time::Duration;
//!
//! let network = LocalNetwork::new();
//! let store = KvStore::new();
//! let node = Node::start(
//!     Config::new(1, [1]),
//!     MemoryStorage::new(),
//!     network.transport(1),
//!     store.clone(), // the node writes through this handle, we read through the other
//! )?;
//! # node.wait_for_leader(Duration::from_secs(5))?;
//!
//! node.propose(Command::put("fruit", "apple"))?.wait()?;
//! node.read_barrier()?; // now the store contains every write committed before this call
//! assert_eq!(store.get("fruit").as_deref(), Some(&b"apple"[..]));
//!
//! let swap = Command::compare_and_swap("fruit", Some("pear".into()), "plum");
//! let reply = node.propose(swap)?.wait()?;
//! assert_eq!(Reply::decode(&reply)?, Reply::Mismatch(Some("apple".into())));
//! # node.shutdown()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Keys are strings, because people type them and errors print them. Values are bytes.

mod command;

mod snapshot;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io::Read;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

pub use command::{Command, NotAReply, Reply};

use self::snapshot::{Frozen, Map};
use crate::node::misconfiguration::ReuseWatch;
use crate::{Applied, FrozenState, RestoreError, StateMachine, codec};

/// The store. A cheap handle: all clones share the same state. One clone becomes the node's state
/// machine, the others read. Create a new store for each start of a node: a node stops rather than
/// apply its log to a used one.
#[derive(Clone, Default)]
pub struct KvStore {
    /// The node writes to the map while other threads read it. The lock is held for one operation
    /// at a time; a snapshot holds it only for a constant-time clone.
    state: Arc<Mutex<Map>>,
    reuse: ReuseWatch,
}

impl KvStore {
    /// An empty store.
    pub fn new() -> KvStore {
        KvStore::default()
    }

    /// The value of a key on this node. It may be stale: call
    /// [`Node::read_barrier`](crate::Node::read_barrier) first.
    pub fn get(&self, key: &str) -> Option<Bytes> {
        self.read().get(key).cloned()
    }

    /// Returns one page of this node's keys that start with `prefix` and sort after `after`, in
    /// byte order.
    ///
    /// A page holds at most `limit` keys and about a megabyte, but always at least one key if any
    /// match. Like [`get`](KvStore::get), this may return stale data.
    ///
    /// ```
    /// # let store = biglock::kv::KvStore::new();
    /// let mut page = store.keys("fruit/", None, 1000);
    /// loop {
    ///     page.keys.iter().for_each(|key| println!("{key}"));
    ///     let Some(last) = page.next_after() else { break };
    ///     page = store.keys("fruit/", Some(last), 1000);
    /// }
    /// ```
    pub fn keys(&self, prefix: &str, after: Option<&str>, limit: usize) -> KeyPage {
        KeyPage::of(&self.read(), prefix, after, limit)
    }

    /// The number of keys on this node.
    pub fn len(&self) -> usize {
        self.read().len()
    }

    /// Whether there are no keys on this node.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Locks the map for a read. Under the model checker, this first lets other threads run.
    fn read(&self) -> MutexGuard<'_, Map> {
        crate::lock::sync::before_read();
        self.state()
    }

    /// Returns a function with which a reader can ask whether a node runs this store.
    #[doc(hidden)]
    pub fn reader_check(&self) -> impl Fn() -> bool + use<> {
        self.reuse.reader_check()
    }

    fn state(&self) -> MutexGuard<'_, Map> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for KvStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let len = self.len();
        f.debug_struct("KvStore")
            .field("len", &len)
            .finish_non_exhaustive()
    }
}

impl StateMachine for KvStore {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        if !self.reuse.permits(at, "KvStore") {
            return Bytes::new();
        }
        let reply = match Command::decode(command) {
            Ok(command) => run(&command, &mut self.state()),
            Err(_) => Reply::Malformed,
        };
        codec::encode(&reply).into()
    }

    /// True, because applying a command only changes a map in memory.
    fn is_instant(&self) -> bool {
        true
    }

    /// Every command that stores a value adds data, even if it replaces a larger one.
    fn growth_check(&self) -> Option<fn(&[u8]) -> bool> {
        use Command::{Append, CompareAndSwap, Put};
        // Every node calls this method when it starts.
        self.reuse.used();
        Some(|command| {
            let command = Command::decode(command);
            matches!(
                command,
                Ok(Put { .. } | Append { .. } | CompareAndSwap { .. })
            )
        })
    }

    /// Equal states have equal snapshots.
    fn snapshot(&mut self) -> Bytes {
        let mut bytes = Vec::new();
        let written = self.freeze().write_to(&mut bytes);
        written.expect("writing to memory does not fail");
        bytes.into()
    }

    /// Replaces all keys. Changes nothing if the bytes are damaged.
    fn restore(&mut self, mut snapshot: &[u8]) -> Result<(), RestoreError> {
        self.restore_from(&mut snapshot)
    }

    /// Takes constant time. The frozen state shares its memory with the store, except for what
    /// changes afterwards.
    fn freeze(&mut self) -> Box<dyn FrozenState> {
        Box::new(Frozen(Some(self.state().clone())))
    }

    /// Replaces all keys once the whole snapshot has been read. Changes nothing if the snapshot is
    /// damaged or cannot be read.
    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        let new = snapshot::read(snapshot)?;
        let old = std::mem::replace(&mut *self.state(), new);
        // Freeing a large map is slow, so do it after releasing the lock.
        drop(old);
        self.reuse.restored();
        Ok(())
    }
}

/// Applies a command to the map. A command that changes nothing does not write to the map, which
/// avoids copy-on-write during a snapshot.
fn run(command: &Command, map: &mut Map) -> Reply {
    // Append in place. The general path below works on a clone, and would copy the whole value.
    if let Command::Append { key, value: end } = command
        && !end.is_empty()
        && let Some(value) = map.get_mut(key.as_str())
    {
        command::extend(value, end);
        return Reply::Done;
    }
    let old = map.get(command.key());
    let mut new = old.cloned();
    let reply = command.run(&mut new);
    // Compare pointers first, to avoid scanning a value that the command did not touch.
    let is_same = |old: &[u8], new: &[u8]| std::ptr::eq(old, new) || old == new;
    match new {
        Some(new) if old.is_some_and(|old| is_same(old, &new)) => None,
        Some(new) => map.insert(command.key().into(), new),
        None => map.remove(command.key()),
    };
    reply
}

/// The maximum size of a page with several keys, in bytes.
const MAX_PAGE_BYTES: usize = 1 << 20;

/// Consecutive keys with a common prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyPage {
    /// The keys, in byte order.
    pub keys: Vec<String>,
    /// Whether more keys with this prefix follow.
    pub has_more: bool,
}

impl KeyPage {
    /// The key after which the next page begins. `None` if this is the last page.
    pub fn next_after(&self) -> Option<&str> {
        let last = self.keys.last().filter(|_| self.has_more);
        last.map(String::as_str)
    }

    fn of(map: &Map, prefix: &str, after: Option<&str>, limit: usize) -> KeyPage {
        let start = after.map_or(prefix, |after| after.max(prefix));
        let keys = map.iter_from::<str>(start).map(|(key, _)| &**key);
        let keys = keys.skip_while(|key| Some(*key) == after);
        let (mut page, mut bytes) = (KeyPage::default(), 0);
        for key in keys.take_while(|key| key.starts_with(prefix)) {
            // Include the key's 8-byte length prefix.
            bytes += 8 + key.len();
            if !page.keys.is_empty() && (page.keys.len() >= limit || bytes > MAX_PAGE_BYTES) {
                page.has_more = true;
                break;
            }
            page.keys.push(key.into());
        }
        page
    }
}
