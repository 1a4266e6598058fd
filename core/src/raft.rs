//! The Raft protocol as a plain value.
//!
//! [`Raft`] takes a message or a point in time and changes its state. The writes and messages that
//! result are queued until the caller takes them. `Raft` cannot lock, wait, send, sync, spawn a
//! thread, read a clock or draw a random number. So the same value runs under the lock of a
//! [`Node`](crate::Node), by itself in a model checker, and millions of times in a simulator.
//!
//! Section numbers refer to the extended Raft paper (Ongaro and Ousterhout, 2014); "dissertation"
//! is Ongaro's dissertation of the same year.

mod append_entries;
mod commit;
mod disk_log;
mod durability;
mod election;
mod entries;
mod entry;
mod follower;
mod grant_vote;
mod heartbeat;
mod identity;
mod invariants;
mod leader_process;
mod lease;
mod log;
mod long_messages;
mod members;
mod membership;
mod message;
mod progress;
mod proposal;
mod read;
mod registration;
mod removal;
mod replication;
mod reply_address;
mod role;
mod session;
mod settings;
mod snapshot;
mod state;
mod state_version;
mod stored;
mod stored_snapshot;
mod transfer;
mod unproven;

pub use disk_log::EntriesToRead;
pub use durability::{Write, WriteId};
pub use election::{Ballot, Tally, Verdict, Voters};
pub use entries::Entries;
pub use entry::{Entry, Payload, Position};
pub use follower::{Progress, ProgressState};
pub use identity::{
    ClusterId, ExpectedIdentity, Identity, Introduction, Mismatch, Registry, RegistryAt, StorageId,
};
pub use invariants::{Before, Checkpoint};
pub use leader_process::ProcessCheck;
pub use log::Log;
pub use long_messages::LongMessages;
pub use members::{BadChange, Change, MAX_ADDRESS, MAX_MEMBERS, Member, Members};
pub use membership::ChangeRefused;
pub use message::{AppendResult, Body, Conflict, HeartbeatRound, Message, Refusal, VoteResult};
pub use progress::{FollowerProgress, SnapshotProgress};
pub use proposal::ProposalRefused;
pub use read::{ReadAnswer, ReadId, ReadRefused};
pub use role::{FollowerState, GaveUp, LeaderState, Role, RoleKind};
pub use session::{MAX_REPLY_BYTES, MAX_SESSIONS, SessionReply, SessionRequest, Sessions};
pub use settings::Settings;
pub use snapshot::{Chunk, Snapshot, SnapshotHead};
pub use state::{HardState, NodeId, Raft, StepContext, Term, majority};
pub use state_version::StateVersion;
pub use stored::{Batch, OtherMembers, Stored, Suffix};
pub use stored_snapshot::{IncomingChunk, OutgoingChunk, PartialSnapshot};
pub use transfer::TransferRefused;

#[doc(hidden)]
pub use crate::compat::names::raft::*;
