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
//! Then call [`Node::propose`] on the leader, and [`Node::read_barrier`] before a read on any node.
//!
//! The page of each trait has an example, and links the types that an implementation needs.
//! With [`typed`], the state and its commands are serde types, and the compiler checks each call.
//! [`contract`] tests a storage, a transport or a state on disk of your own.
//!
//! This page lists what most programs need. The errors and the parts of a status are in [`node`].
//! The common types of [`node`], [`raft`], [`storage`] and [`transport`] also have a short path,
//! such as `biglock::ProposeError`.
//!
//! # Reading the source
//!
//! This package has the node and its threads, in [`node`]. It re-exports the protocol ([`raft`]),
//! the [`lock`] and the [`storage`], which are packages of their own and must not use it.
//! [`locking`] describes which thread waits for what, and which thread wakes it. `ARCHITECTURE.md`
//! in the repository has the reading order.

#![forbid(unsafe_code)]

pub mod backup;
mod compat;
pub mod contract;
pub mod kv;
pub mod node;
pub mod transport;
pub mod typed;

#[doc(inline)]
pub use {
    biglock_base::codec, biglock_lock as lock, biglock_raft as raft, biglock_storage as storage,
};

#[doc(no_inline)]
pub use bytes::Bytes;

#[doc(inline)]
pub use {
    biglock_base::Time,
    node::{
        Applied, Config, Leadership, Node, Proposal, RestoreError, StateMachine, Status, Stopped,
    },
    raft::{Change, NodeId, Term},
    storage::{DiskStorage, MemoryStorage, Storage},
    transport::{LocalNetwork, Transport},
};

// These have their pages in the modules, so that the front page stays short.
#[doc(hidden)]
pub use {
    lock::{Activity, Clock, Outside, ThreadActivity},
    node::{
        Bookmark, BoxError, ChangeError, CommitLatency, ConfigError, ConfirmError, DiskCondition,
        DiskStatus, FrozenState, LeaderLoss, LostLeader, Metric, MetricKind, Metrics, NoLeader,
        ProposeError, ReadError, ResumeError, SessionCall, StartError, StateMachineError,
        StatusDetails, TransferError, Undecided, Votes, WaitError,
    },
    raft::{
        Batch, Entries, Entry, FollowerProgress, HardState, Member, Members, Message, Payload,
        Position, Refusal, RoleKind, SessionReply, SessionRequest, Snapshot, SnapshotHead,
        SnapshotProgress, Stored,
    },
    storage::{LogReader, SnapshotData, SnapshotStore, StorageError, WithSnapshotFiles},
    transport::{Inbox, LocalTransport, TransportError},
};

// For the models.
#[doc(hidden)]
pub use {node::transport::Receive, storage::disk_parts};

// For `biglock-udp`.
#[doc(hidden)]
pub use transport::{check_next_term, term_is_possible};

#[doc(hidden)]
#[allow(deprecated, reason = "users of the former name still need it")]
pub use compat::rules;
#[cfg(feature = "redb")]
#[doc(hidden)]
#[allow(deprecated, reason = "users of the former name still need it")]
pub use storage::RedbStorage;

/// Which thread waits for what, and which thread wakes it.
#[doc = include_str!("../LOCKING.md")]
pub mod locking {}
