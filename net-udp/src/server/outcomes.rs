//! The outcome that a client gets for each refusal of the node.

use biglock::lock::catch_panic;
use biglock::node::SnapshotTaken;
use biglock::raft::{ChangeRefused, ProposalRefused, TransferRefused};
use biglock::{NodeId, ProposeError, ReadError, Stopped, TransferError};

use crate::codec::{Outcome, Refused};

/// Names the leader. The reply adds its address.
pub(super) fn not_leader(leader: Option<NodeId>) -> Outcome {
    let leader = leader.map(|id| (id, None));
    Outcome::NotLeader { leader }
}

pub(super) fn propose_failed(why: &ProposeError) -> Outcome {
    match why {
        ProposeError::NotLeader { leader } => not_leader(*leader),
        ProposeError::TooLarge { size, limit } => too_large(*size, *limit),
        // This node has stopped, but others may still run.
        ProposeError::Stopped(_) => not_leader(None),
        _ => Outcome::Busy,
    }
}

/// Runs a reader. Its panic is a refusal that every client can decode, so that none repeats the
/// request. A client without long replies is of release 0.1.0, and knows no refusal with a text.
pub(super) fn read<A>(reader: impl FnOnce() -> A, long_reply: bool) -> Result<A, Outcome> {
    catch_panic(reader).map_err(|message| {
        if !long_reply {
            return Outcome::Refused(Refused::NoReads);
        }
        let why = format!("the reader of the node panicked: {message:.500}");
        Outcome::Refused(Refused::Address { why })
    })
}

pub(super) fn read_failed(why: &ReadError) -> Outcome {
    match why {
        ReadError::Busy => Outcome::Busy,
        _ => not_leader(None),
    }
}

pub(super) fn snapshot_ended(taken: SnapshotTaken) -> Outcome {
    match taken {
        Ok(last) => Outcome::Snapshot(last),
        Err(why @ Stopped::SnapshotAbandoned(_)) => {
            let why = why.to_string();
            Outcome::Refused(Refused::NoRoom { why })
        }
        Err(_) => not_leader(None),
    }
}

pub(super) fn change_failed(
    why: ChangeRefused,
    leader: impl FnOnce() -> Option<NodeId>,
) -> Outcome {
    match why {
        ChangeRefused::Bad(why) => Outcome::Refused(Refused::Change(why)),
        ChangeRefused::CatchingUp { entries } => Outcome::Refused(Refused::CatchingUp { entries }),
        ChangeRefused::Silent => Outcome::Refused(Refused::Silent),
        ChangeRefused::Address { why } => Outcome::Refused(Refused::Address { why }),
        ChangeRefused::NoMajority { .. } | ChangeRefused::NotWriting { .. } => risky(&why),
        ChangeRefused::Proposal(ProposalRefused::NotLeader) => not_leader(leader()),
        ChangeRefused::Proposal(ProposalRefused::TooLarge { size, limit }) => {
            too_large(size, limit)
        }
        // An earlier change, the first entry of the leader's term, replies of the voters, or a
        // transfer of the leadership is pending.
        _ => Outcome::Busy,
    }
}

pub(super) fn transfer_failed(why: TransferError, leader: Option<NodeId>) -> Outcome {
    let TransferError::Refused(why) = why else {
        return not_leader(leader);
    };
    match why {
        TransferRefused::Silent(_) | TransferRefused::Behind { .. } => risky(&why),
        TransferRefused::NotAVoter(id) => Outcome::Refused(Refused::NotAVoter(id)),
        TransferRefused::Pending => Outcome::Busy,
        _ => not_leader(leader),
    }
}

/// The refusal of a change or transfer that can be forced.
fn risky(why: &impl ToString) -> Outcome {
    let why = why.to_string();
    Outcome::Refused(Refused::Risky { why })
}

fn too_large(size: usize, limit: usize) -> Outcome {
    let (size, limit) = (size as u64, limit as u64);
    Outcome::TooLarge { size, limit }
}
