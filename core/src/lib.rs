#![doc = include_str!("../README.md")]
//!
//! # Where to start
//!
//! [`Node::start`] takes a [`Config`] and a value for each of three traits:
//!
//! | trait | purpose | for tests | for machines |
//! |---|---|---|---|
//! | [`Storage`] | loads, and writes one batch durably | [`MemoryStorage`] | [`DiskStorage`] |
//! | [`Transport`] | sends messages, and may lose some | [`LocalNetwork`] | `UdpTransport` |
//! | [`StateMachine`] | applies commands, takes snapshots | [`kv::KvStore`] | yours |
//!
//! `UdpTransport` is in the package `biglock-udp`.
//!
//! [`Node`] has the methods that a program calls. The page of each trait has an example, and links
//! the types that an implementation needs. With [`typed`], the state and its commands are serde
//! types, and the compiler checks each call. [`contract`] tests a storage, a transport or a state
//! on disk of your own.
//!
//! # Reading the source
//!
//! 1. [`raft`] introduces the protocol of the paper, and lists its files in reading order.
//! 2. [`node`] does the same for the threads that run it, and for the state under the lock.
//! 3. [`locking`] describes which thread waits for what, and which thread wakes it.

#![forbid(unsafe_code)]

pub mod backup;
mod compat;
pub mod contract;
pub mod kv;
pub mod node;
mod transport;
pub mod typed;

#[doc(inline)]
pub use {biglock_base::codec, biglock_lock as lock, biglock_raft as raft};

#[doc(no_inline)]
pub use bytes::Bytes;

#[doc(inline)]
pub use biglock_base::Time;
#[doc(inline)]
pub use biglock_storage::{
    DiskStorage, LogReader, MemoryStorage, SnapshotData, SnapshotStore, Storage, StorageError,
    WithSnapshotFiles,
};
#[doc(inline)]
pub use lock::Clock;
#[doc(inline)]
pub use node::{
    Applied, ChangeError, CommitLatency, Config, ConfigError, ConfirmError, FrozenState,
    LeaderLoss, Leadership, LostLeader, Metric, MetricKind, Metrics, NoLeader, Node, Proposal,
    ProposeError, ReadError, RestoreError, SessionCall, StartError, StateMachine, Status,
    StatusDetails, Stopped, TransferError, Undecided, Votes, WaitError,
};
#[doc(inline)]
pub use node::{Bookmark, BoxError, ResumeError, StateMachineError};
pub use node::{DiskCondition, DiskStatus};
#[doc(inline)]
pub use raft::{
    Change, FollowerProgress, NodeId, Position, RoleKind, SessionReply, SessionRequest,
    SnapshotProgress, Term,
};
pub use transport::{Inbox, LocalNetwork, LocalTransport, Transport, TransportError};

// What an implementation of `Storage` or `Transport` needs. Documented in `lock` and `raft`.
#[doc(no_inline)]
pub use lock::{Activity, Outside, ThreadActivity};
#[doc(no_inline)]
pub use raft::{
    Batch, Entries, Entry, HardState, Member, Members, Message, Payload, Refusal, Snapshot,
    SnapshotHead, Stored,
};

// For the models.
#[doc(hidden)]
pub use {biglock_storage::disk_parts, transport::Receive};

// For `biglock-udp`.
#[doc(hidden)]
pub use transport::{check_next_term, term_is_possible};

#[cfg(feature = "redb")]
#[doc(hidden)]
#[allow(deprecated, reason = "users of the former name still need it")]
pub use biglock_storage::RedbStorage;
#[doc(hidden)]
#[allow(deprecated, reason = "users of the former name still need it")]
pub use compat::rules;

/// Which thread waits for what, and which thread wakes it.
#[doc = include_str!("../LOCKING.md")]
pub mod locking {}
