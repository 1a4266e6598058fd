//! A running node: its threads, and the state that they share.
//!
//! [`Node`] is the handle for users. [`NodeThreads`] contains the loops of its threads and
//! everything that they share. [`NodeState`] is the part behind the lock. All decisions of the
//! protocol are methods of [`Raft`](crate::raft::Raft).

mod applier;
mod apply_pause;
mod apply_work;
mod commit_latency;
mod config;
mod critical_sections;
mod error;
mod events;
mod handle;
mod inbox;
mod leader_loss;
mod measures;
mod member_changes;
mod metrics;
mod orderly_end;
mod pending;
mod process_checks;
mod proposal;
mod receipts;
mod reports;
mod snapshot_threads;
mod snapshots;
mod state_machine;
mod status;
mod stop_on_panic;
mod threads;
mod trace;
mod watches;

pub use applier::{Applier, ApplyResult, Job, Reply};
pub use commit_latency::CommitLatency;
pub use config::{Config, ConfigError, MIN_PAYLOAD};
pub use critical_sections::{Digest, NodeState, WaiterKind, Work};
pub use error::{
    ChangeError, ProposeError, ReadError, StartError, Stopped, TransferError, Undecided, WaitError,
};
pub use events::{Event, EventFinder, Events};
pub use handle::Node;
pub use leader_loss::{LeaderLoss, LostLeader};
pub use metrics::{Metric, MetricKind, Metrics};
pub use pending::{Completion, Decided, Responder, Served, SnapshotTaken};
pub use proposal::{Proposal, SessionCall};
pub use snapshot_threads::{OpenSnapshots, read_entries};
pub use snapshots::{FrozenSnapshot, Pieces};
pub use state_machine::{Applied, FrozenState, RestoreError, StateMachine};
pub use status::{Leadership, NoLeader, Status, StatusDetails, Votes};
pub use threads::NodeThreads;
pub use trace::{Mark, Note, Record, Recorder, START, TracedState};
pub use watches::{Seen, WaitCondition};

#[doc(hidden)]
pub use crate::compat::names::node::*;
