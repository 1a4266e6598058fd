//! The Raft protocol as a plain value.
//!
//! [`Raft`] takes a message or a point in time and changes its state. The writes and messages that
//! result are queued until the caller takes them. `Raft` cannot lock, wait, send, sync, spawn a
//! thread, read a clock or draw a random number. So the same value runs under the lock of a
//! `Node`, by itself in a model checker, and millions of times in a simulator.
//!
//! | to write | start with |
//! |---|---|
//! | a `Storage` | [`Stored`], [`Batch`], [`Entry`], [`Snapshot`] |
//! | a `Transport` | [`Message`], [`Body::inner`] |
//! | your own threads around the protocol | [`Raft`], [`Settings`], [`Write`] |
//!
//! Section numbers refer to the extended Raft paper (Ongaro and Ousterhout, 2014); "dissertation"
//! is Ongaro's dissertation of the same year.
//!
//! # The protocol
//!
//! Each node has a [`Log`] of commands, and applies it to its state machine. Raft makes all logs
//! equal. Time is divided into [terms](Term), each with at most one leader. Every message carries
//! the term of its sender, and a node that sees a later term enters it as a follower.
//!
//! **Election.** A follower that receives no message from a leader until its random deadline
//! [campaigns](Raft::campaign): it begins the next term and asks the others for their votes. A node
//! grants one vote per term, and only to a candidate whose log is at least as up to date as its
//! own. The candidate with a [majority](Raft::count_votes) leads, and its
//! [heartbeats](Raft::heartbeat) prevent further elections.
//!
//! **Replication.** The leader appends each [proposal](Raft::propose) to its log, and sends it with
//! the [`Position`] of the entry before it. A follower that has that entry appends the new one, and
//! removes entries that conflict with it. Otherwise it refuses, and the leader goes back until the
//! logs match.
//!
//! **Commit.** An entry of the leader's term is [committed](Raft::commit) when a majority has it on
//! disk, and all earlier entries are committed with it. Two majorities share a node, so every later
//! leader has needed a vote of a node with that entry, and has the entry itself.
//!
//! **Durability.** A vote or an acknowledgement must survive a crash. So a message leaves only
//! after the [write](Raft::take_write) that it relies on is durable. A vote request promises
//! nothing, and may leave earlier.
//!
//! # Reading the source
//!
//! These files of `src/raft/` are the Raft of the paper. `message.rs` has the messages that they
//! exchange, `log/` their log, and `durability.rs` the queue behind `send`. A first reading can
//! skip `replication/pacing.rs`, which only decides when entries share a message.
//!
//! | | file | content |
//! |---|---|---|
//! | 1 | `primitives.rs`, `role.rs` | terms and votes; the roles (figure 4) |
//! | 2 | `state.rs` | [`Raft`] (figure 2), and [`Raft::receive`], which dispatches messages |
//! | 3 | `election/candidate.rs`, `election/state.rs` | a candidate asks for votes, counts them |
//! | 4 | `election/voter.rs` | a voter grants or refuses |
//! | 5 | `replication/proposal.rs` | the leader appends |
//! | 6 | `replication/leader.rs`, `replication/progress.rs` | it sends, and tracks each follower |
//! | 7 | `replication/follower.rs` | a follower appends |
//! | 8 | `replication/commit.rs` | the leader commits |
//! | 9 | `replication/heartbeat.rs` | it repeats lost messages, or steps down |
//!
//! The later sections of the paper are in `membership/` (6), `snapshot/` (7) and `client/` (8). In
//! each topic, `state.rs` has the data, which does not know `Raft`. The other files have the rules,
//! as methods of `Raft`.
//!
//! Four topics go beyond the paper. Each has one struct in `Raft`, and what it needs for a single
//! term in [`LeaderState`]. The files above meet them only at these calls, which a first reading
//! can skip:
//!
//! | topic, struct | when | call |
//! |---|---|---|
//! | `identity/`, `Identities` | a message arrives, or leaves | `admit`, `address` |
//! | | the log changes | `add_entry`, `truncate`, `commit_registry` |
//! | | a snapshot is applied | `knows_registry`, `rebuild_registry` |
//! | | a heartbeat is due, a reply arrives | `register_folders`, `confirm_folders` |
//! | | a request to a session is proposed | `session_offset` |
//! | | the leader sends entries | `watch_for_lost_entries` |
//! | | a follower refuses them | `has_lost_entries`, `expel_folder` |
//! | `lease.rs`, `Promise` | a node starts, campaigns | `promise_after_restart`, `Promise::end` |
//! | | a term begins; its leader sends | `first_round`; `renew_promise` |
//! | | a candidate asks | `has_leader_contact`, `keep_promise` |
//! | `failure_detector.rs`, `FailureDetector` | the leader sends | `leader_process_runs` |
//! | | a node campaigns | `leader_has_ended`, `campaign_began` |
//! | | a candidate asks | `remember_pre_vote` |
//! | `upgrade/`, `Upgrades` | a term begins, a heartbeat is due | `ask_members`, `negotiate` |
//! | | a question or its answer arrives | `answer_version`, `on_version_reply` |
//! | | a command arrives | `check_command_length` |
//! | | the leader sends entries | `message_payload`, `record_long_message` |
//! | | it sends a heartbeat | `heartbeat_index` |

#![forbid(unsafe_code)]

mod client;
mod compat;
mod durability;
mod election;
mod failure_detector;
mod identity;
mod invariants;
mod lease;
mod log;
mod membership;
mod message;
mod primitives;
mod replication;
mod resume;
mod role;
mod settings;
mod snapshot;
mod state;
mod status;
mod stored;
mod transient;
mod upgrade;
mod validate;

pub use client::read::ReadRefused;
pub use client::read::state::{ReadAnswer, ReadId};
pub use client::session::{MAX_REPLY_BYTES, MAX_SESSIONS, SessionReply, SessionRequest, Sessions};
pub use durability::{Write, state::WriteId};
pub use election::candidate::{Ballot, Verdict};
pub use election::state::{Tally, Voters};
pub use election::transfer::TransferRefused;
pub use failure_detector::ProcessCheck;
pub use identity::types::{
    ClusterId, ExpectedIdentity, Identity, Introduction, Mismatch, Registry, RegistryAt, StorageId,
};
pub use log::entry::{Entry, Payload, Position};
pub use log::{entries::Entries, memory::Log};
pub use membership::changes::ChangeRefused;
pub use membership::members::{BadChange, Change, MAX_ADDRESS, MAX_MEMBERS, Member, Members};
pub use message::{AppendResult, Body, Conflict, HeartbeatRound, Message, Refusal, VoteResult};
pub use primitives::{HardState, NodeId, StepContext, Term, majority};
pub use replication::proposal::ProposalRefused;
pub use role::{FollowerState, GaveUp, LeaderState, Role, RoleKind};
pub use settings::Settings;
pub use snapshot::types::{Chunk, PartialSnapshot, Snapshot, SnapshotHead};
pub use state::Raft;
pub use status::{FollowerProgress, SnapshotProgress};
pub use stored::{Batch, OtherMembers, Stored, Suffix};
pub use upgrade::{state::LongMessages, state_version::StateVersion};

// For the threads of a node, and for the checks that stand in for them.
#[doc(hidden)]
pub use self::{
    invariants::{Before, Checkpoint},
    log::disk::state::EntriesToRead,
    replication::progress::{Progress, ProgressState},
    snapshot::state::{IncomingChunk, OutgoingChunk},
    validate::check_limits,
};

#[doc(hidden)]
pub use compat::*;
