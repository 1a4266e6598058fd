//! The errors of a node's operations, one type per operation.

use std::io;

use thiserror::Error;

use super::{ConfigError, Leadership, RestoreError, ResumeError, StateMachineError};
use crate::compat::panics;
use crate::raft::{
    ChangeRefused, NodeId, OtherMembers, ProposalRefused, ReadRefused, TransferRefused,
};
use crate::{StorageError, TransportError};

/// The error of [`Node::start`](crate::Node::start). No thread keeps running.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The settings are invalid.
    #[error("configuration: {0}")]
    Config(#[from] ConfigError),
    /// The storage could not be read, or a new one could not be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The storage belongs to a cluster with other members. Nothing was changed.
    #[error(transparent)]
    OtherMembers(#[from] OtherMembers),
    /// The transport could not start.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The system could not create a thread.
    #[error("the system cannot create a thread: {0}")]
    Thread(io::Error),
    /// The state that the state machine has on disk cannot be read, or does not fit the log.
    #[error(transparent)]
    Resume(#[from] ResumeError),
}

/// The reason why a node stopped, or why it [abandoned](Stopped::SnapshotAbandoned) a snapshot.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum Stopped {
    /// It was shut down.
    #[error("the node was shut down")]
    Shutdown,
    /// Its storage failed. The node has acknowledged nothing that is not durable. The error
    /// names the remedy: after a failed write, repair the disk and start the node again.
    #[error("the node stopped because {reason}: {0}", reason = .0.reason())]
    Storage(StorageError),
    /// Its state machine could not read a snapshot. Start the node with the version of the state
    /// machine that took the snapshot.
    #[error("the node stopped because its state machine could not read a snapshot: {0}")]
    StateMachine(RestoreError),
    /// Code that the node called without the lock panicked: the storage, the transport, the state
    /// machine, or the subscriber of the log. What was written, sent or applied is unknown, so the
    /// node retries nothing. For a state machine, the text has the entry and the panic's message.
    #[error("the node stopped because thread {thread} panicked {}", panics::cause(.thread))]
    Panicked {
        /// The thread that panicked.
        thread: &'static str,
    },
    /// An invariant was violated, which is a bug in Biglock or in code that it was given. The node
    /// has sent nothing since. Please report it with the panic message on standard error.
    #[error(
        "the node stopped because an invariant broke while a thread held the lock to {section}"
    )]
    Broken {
        /// The critical section that violated it.
        section: &'static str,
    },
    /// Its state machine returned an error. No caller has got a reply from the failed batch. Remove
    /// the cause and start the node again: it continues with that batch.
    #[error("the node stopped because its state machine {0}")]
    StateMachineFailed(#[source] StateMachineError),
    /// A requested snapshot found no room. **The node still runs.** Only
    /// [`Node::snapshot`](crate::Node::snapshot) returns this.
    #[error("the node abandoned the snapshot, and continues: {0}")]
    SnapshotAbandoned(StorageError),
}

/// The error of a wait.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum WaitError {
    /// The time was up.
    #[error("timed out")]
    TimedOut,
    /// The node stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// The error of a proposal that was not made. The command is in no log, and can be proposed again
/// on any node.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// This node is not the leader. Propose the command to the leader.
    #[error("this node is not the leader{}", hint(.leader.as_ref()))]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// The leader is transferring its leadership. Try again shortly.
    #[error("the leader is transferring its leadership; try again shortly")]
    Transferring,
    /// Too many bytes wait to be committed and applied
    /// ([`Config::max_unapplied_bytes`](crate::Config::max_unapplied_bytes)). Wait for the replies
    /// to earlier proposals. Or a new leader does not know yet whether all members can receive such
    /// a [long](crate::raft::LongMessages) command. Try again shortly.
    #[error(
        "the node is busy: too many bytes wait to be committed and applied, or the members have \
         not confirmed yet that they receive long commands; try again shortly"
    )]
    Busy,
    /// The command does not fit into the largest message of the transport.
    #[error("the command has {size} bytes; at most {limit} fit into a message of this transport")]
    TooLarge {
        /// Its size, in bytes.
        size: usize,
        /// The largest allowed size, in bytes.
        limit: usize,
    },
    /// The node has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

fn hint(leader: Option<&NodeId>) -> String {
    leader.map_or_else(String::new, |id| format!("; {id} is"))
}

impl ProposeError {
    pub(super) fn refused(why: ProposalRefused, leader: Option<NodeId>) -> ProposeError {
        match why {
            ProposalRefused::NotLeader => ProposeError::NotLeader { leader },
            ProposalRefused::Transferring => ProposeError::Transferring,
            ProposalRefused::Busy => ProposeError::Busy,
            ProposalRefused::TooLarge { size, limit } => ProposeError::TooLarge { size, limit },
            _ => unreachable!("this release of the protocol has no other refusal"),
        }
    }
}

/// The error of a proposal that was made and has no reply.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum Undecided {
    /// Another entry was committed in its place. The command was not run, and will not be.
    #[error("another entry was committed in its place: it was not run, and can be proposed again")]
    Lost,
    /// The outcome is unknown on this node: the command may have been run, may run later, or never.
    /// Use a client session to send it again and have it run once.
    #[error("this node cannot know whether it was run, or will be")]
    Unknown,
    /// The node stopped. Whether the command was or will be run is unknown.
    #[error("{0}; whether the command was run, or will be, is unknown")]
    Stopped(Stopped),
}

/// The error of a read.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No leader confirmed the read for several election timeouts. Or a leader did, but this node
    /// did not catch up with it in time, for example because it is still joining or its disk hangs.
    #[error(
        "the read timed out: either no leader confirmed it, or this node has not caught up with \
         the leader; check the status of this node"
    )]
    NoLeader,
    /// Too many reads are waiting.
    #[error("the node is busy: too many reads are waiting")]
    Busy,
    /// This node was removed from its cluster. Read on another one.
    #[error("this node was removed from the cluster: read on another one")]
    Removed,
    /// The node stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl From<ReadRefused> for ReadError {
    fn from(_: ReadRefused) -> ReadError {
        ReadError::Busy
    }
}

/// The error of [`Node::confirm_leadership`](crate::Node::confirm_leadership). The caller must not
/// act as the leader.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ConfirmError {
    /// This node is not the leader.
    #[error("this node is not the leader{}", hint(.leader.as_ref()))]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// The leadership ended during the call, or no majority replied for several election timeouts.
    /// With a state machine on disk, a hung write on this node can also cause it.
    #[error("the leadership of this node has ended, a majority does not reply, or a disk hangs")]
    Unconfirmed,
    /// Too many reads and confirmations are waiting.
    #[error("the node is busy: too many reads are waiting")]
    Busy,
    /// The node stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// The error of a leadership transfer.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum TransferError {
    /// It did not begin.
    #[error(transparent)]
    Refused(#[from] TransferRefused),
    /// It was given up, or a third node was elected. This is the resulting leadership.
    #[error("the leadership was not transferred: {}", outcome(.0))]
    Failed(Leadership),
    /// The node stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

fn outcome(Leadership { term, leader }: &Leadership) -> String {
    match leader {
        Some(leader) => format!("{leader} leads in {term}"),
        None => format!("no node leads in {term}"),
    }
}

/// The error of a change of the members.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// It did not begin.
    #[error(transparent)]
    Refused(#[from] ChangeRefused),
    /// It began, and its outcome is not known to be success.
    #[error("the change began, but {0}")]
    Undecided(#[from] Undecided),
    /// The node stopped before it began.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}
