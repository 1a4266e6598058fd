//! Backups of a running cluster, for any state machine.
//!
//! [`Node::backup`](crate::Node::backup) returns the bytes of a backup, [`save`] writes them to a
//! file, and [`restore`] bootstraps a new cluster from them. None of them holds the state in
//! memory, unless the storage does.
//!
//! ```
//! use std::fs::File;
//! use biglock::kv::{Command, KvStore};
//! use biglock::{Config, DiskStorage, LocalNetwork, MemoryStorage, Node, backup};
//! # use std::time::Duration;
//!
//! # let temporary = tempfile::tempdir()?;
//! # let dir = temporary.path();
//! # let (config, transport) = (Config::new(1, [1]), LocalNetwork::new().transport(1));
//! # let node = Node::start(config, MemoryStorage::new(), transport, KvStore::new())?;
//! # node.wait_for_leader(Duration::from_secs(10))?;
//! node.propose(Command::put("fruit", "apple"))?.wait()?;
//! backup::save(node.backup()?, dir.join("monday"))?;
//!
//! // After the loss of the cluster:
//! let mut storage = DiskStorage::create(dir.join("node-7"), 7)?;
//! backup::restore(File::open(dir.join("monday"))?, &mut storage, 7)?;
//! let (store, transport) = (KvStore::new(), LocalNetwork::new().transport(7));
//! let node = Node::start(Config::new(7, [7]), storage, transport, store.clone())?;
//! # node.wait_for_leader(Duration::from_secs(10))?;
//! node.read_barrier()?;
//! assert_eq!(store.get("fruit").unwrap(), "apple");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod error;
mod file;
mod format;
mod new_cluster;
mod survivor;
mod take;

pub use error::BackupError;
pub use file::save;
pub use format::{Backup, BackupInfo, verify};
pub use new_cluster::{RestoreOptions, restore, restore_with};
#[doc(hidden)]
pub use survivor::{only_member, registry_of};
