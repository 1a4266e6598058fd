//! What exists only for the programs and the data of earlier releases. Each former name is hidden
//! here, because rustdoc ignores that attribute on a glob import.

#![allow(missing_docs, reason = "the documentation is at the current name")]

mod batch;

use crate::Body;

#[doc(hidden)]
pub use crate::{
    AppendResult as Appended, ExpectedIdentity as Address, FollowerState as Following,
    HeartbeatRound as Beat, IncomingChunk as PieceToStore, LeaderState as Leading,
    OutgoingChunk as PieceToSend, Progress as Follower, ProgressState as Sending,
    StepContext as At, StorageId as FolderId, VoteResult as Answer,
};

#[doc(hidden)]
impl Body {
    pub fn request(&self) -> &Body {
        self.inner()
    }

    pub fn request_mut(&mut self) -> &mut Body {
        self.inner_mut()
    }
}
