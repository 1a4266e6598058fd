//! The former names of public items. Each module here is re-exported by the module of its name.
//! Each name is hidden here, because rustdoc ignores that attribute on a glob import.

#![allow(missing_docs, reason = "the documentation is at the current name")]

pub(crate) mod node {
    #[doc(hidden)]
    pub use crate::lock::{Activity, ThreadActivity};
    #[doc(hidden)]
    pub use crate::node::{
        ApplyResult as Done, Completion as Told, Responder as Tell, TracedState as Visible,
        WaitCondition as Goal, WaiterKind as Audience,
    };
    #[doc(hidden)]
    pub use crate::raft::{Batch, Stored, Suffix};
    #[doc(hidden)]
    pub use crate::transport::{Inbox, LocalNetwork, LocalTransport, Transport, TransportError};
    #[cfg(feature = "redb")]
    #[allow(deprecated, reason = "users of the former name still need it")]
    #[doc(hidden)]
    pub use biglock_storage::RedbStorage;
    #[doc(hidden)]
    pub use biglock_storage::{MemoryStorage, Storage, StorageError};

    #[deprecated(note = "renamed to `NodeThreads`")]
    #[doc(hidden)]
    pub type Engine = crate::node::NodeThreads;

    #[deprecated(note = "renamed to `NodeState`")]
    #[doc(hidden)]
    pub type Shared = crate::node::NodeState;
}
