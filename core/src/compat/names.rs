//! The former names of public items. Each module here is re-exported by the module of its name.
//! Each name is hidden here, because rustdoc ignores that attribute on a glob import.

#![allow(missing_docs, reason = "the documentation is at the current name")]

use crate::lock::{Outside, Promise};

pub(crate) mod lock {
    #[doc(hidden)]
    pub use crate::lock::{
        OneshotReceiver as Awaited, WaitState as Look, spin_wait as look_briefly,
    };
}

pub(crate) mod raft {
    #[doc(hidden)]
    pub use crate::raft::{
        AppendResult as Appended, ExpectedIdentity as Address, FollowerState as Following,
        HeartbeatRound as Beat, IncomingChunk as PieceToStore, LeaderState as Leading,
        OutgoingChunk as PieceToSend, Progress as Follower, ProgressState as Sending,
        StepContext as At, StorageId as FolderId, VoteResult as Answer,
    };
}

pub(crate) mod node {
    #[doc(hidden)]
    pub use crate::lock::{Activity, ThreadActivity};
    #[doc(hidden)]
    pub use crate::node::{
        ApplyResult as Done, Completion as Told, Responder as Tell, TracedState as Visible,
        WaitCondition as Goal, WaiterKind as Audience,
    };
    #[cfg(feature = "redb")]
    #[allow(deprecated, reason = "users of the former name still need it")]
    #[doc(hidden)]
    pub use crate::storage::RedbStorage;
    #[doc(hidden)]
    pub use crate::storage::{Batch, MemoryStorage, Storage, StorageError, Stored, Suffix};
    #[doc(hidden)]
    pub use crate::transport::{Inbox, LocalNetwork, LocalTransport, Transport, TransportError};

    #[deprecated(note = "renamed to `NodeThreads`")]
    #[doc(hidden)]
    pub type Engine = crate::node::NodeThreads;

    #[deprecated(note = "renamed to `NodeState`")]
    #[doc(hidden)]
    pub type Shared = crate::node::NodeState;
}

impl<T> Promise<T> {
    #[doc(hidden)]
    pub fn keep(self, outside: &Outside, value: T) {
        self.fulfill(outside, value);
    }
}
