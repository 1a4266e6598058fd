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
//! [`Node`] has the methods that a program calls, and [`locking`] describes the threads.

#![forbid(unsafe_code)]

pub mod codec;
mod compat;
mod cow_map;
pub mod kv;
pub mod lock;
pub mod node;
pub mod raft;
mod storage;
mod time;
mod transport;

#[doc(inline)]
pub use lock::Clock;
#[doc(inline)]
pub use node::{
    Applied, ChangeError, CommitLatency, Config, ConfigError, FrozenState, LeaderLoss, Leadership,
    LostLeader, Metric, MetricKind, Metrics, NoLeader, Node, Proposal, ProposeError, ReadError,
    RestoreError, SessionCall, StartError, StateMachine, Status, StatusDetails, Stopped,
    TransferError, Undecided, Votes, WaitError,
};
#[doc(inline)]
pub use raft::{
    Change, FollowerProgress, NodeId, Position, RoleKind, SessionReply, SessionRequest,
    SnapshotProgress, Term,
};
#[cfg(feature = "redb")]
#[allow(deprecated, reason = "users of the former name still need it")]
pub use storage::RedbStorage;
pub use storage::{
    DiskStorage, LogReader, MemoryStorage, SnapshotData, SnapshotStore, Storage, StorageError,
};
pub use time::Time;
// Models of a transport stand in for the node with it.
#[doc(hidden)]
pub use transport::Receive;
pub use transport::{Inbox, LocalNetwork, LocalTransport, Transport, TransportError};

// Documented in `lock` and `raft`.
#[doc(hidden)]
pub use lock::{Activity, Outside, ThreadActivity};
#[doc(hidden)]
pub use raft::{
    Batch, Entries, Entry, HardState, Member, Members, Message, Payload, Refusal, Snapshot,
    SnapshotHead, Stored,
};

#[doc(hidden)]
pub use storage::disk_parts;

/// The former name of [`raft`].
#[doc(hidden)]
#[deprecated(note = "renamed to `biglock::raft`")]
pub mod rules {
    pub use crate::raft::*;
}

/// Which thread waits for what, and which thread wakes it.
#[doc = include_str!("../LOCKING.md")]
pub mod locking {}
