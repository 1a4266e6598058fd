//! The calls that race, and their results in words.
//!
//! All calls use their async form, which shares its critical sections with the blocking form.
//! `shutdown` and backups have no such form, so they are left to other models, such as `pairs-*`.

use std::future::ready;
use std::pin::Pin;
use std::time::Duration;

use biglock::node::{Decided, Responder};
use biglock::raft::{ChangeRefused, Raft, SessionReply, SessionRequest};
use biglock::{BoxError, Change, Leadership, Node, NodeId, Outside, Status, Stopped};

use self::Call::*;
use super::outcome::{list, or_none};
use super::peers::{FIRST_LEADER, LEARNER, OWN, RIVAL, SECOND_LEARNER};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Read,
    Snapshot,
    WaitForChange,
    WaitForApplied,
    GetStatus,
    CheckLeader,
    Stop,
    Propose,
    ProposeTwo,
    OpenSession,
    Confirm,
    Transfer,
    ForceTransfer,
    AddLearner,
    AddSecondLearner,
    Move,
    RemoveSelf,
    RemoveTarget,
    RemoveVoter,
    Promote,
    RemoveLearner,
}

/// The result of a call. On success, it holds a description of the returned value.
pub(super) type Pending = Pin<Box<dyn Future<Output = Result<String, BoxError>> + Send>>;

/// What the callers knew about the node before the race.
#[derive(Clone, Copy, Default)]
pub(super) struct Known {
    pub(super) leadership: Leadership,
    pub(super) applied: u64,
}

impl Call {
    /// The calls that are worth racing on this node. Most need a node that leads or soon may.
    #[rustfmt::skip]
    pub(super) fn all(raft: &Raft) -> impl Iterator<Item = Call> {
        let mut all = vec![Read, Snapshot, WaitForChange, WaitForApplied, GetStatus, Stop, Propose];
        if raft.role().leading().is_none() {
            all.push(CheckLeader);
        } else {
            all.extend([ProposeTwo, OpenSession, Confirm, Transfer, ForceTransfer]);
            all.extend([RemoveTarget, RemoveVoter, RemoveSelf, AddLearner, Move]);
            if raft.members().contains(LEARNER) {
                all.extend([Promote, RemoveLearner]);
            }
        }
        all.into_iter()
    }

    /// Completes the phrase "a call to ...".
    pub(super) fn purpose(self) -> &'static str {
        match self {
            Read => "read",
            Snapshot => "take a snapshot",
            WaitForChange => "wait for a change of leadership",
            WaitForApplied => "wait for the next entry",
            GetStatus => "get the status",
            CheckLeader => "probe the leader",
            Stop => "stop the node",
            Propose => "propose a command",
            ProposeTwo => "propose two commands",
            OpenSession => "open a session",
            Confirm => "confirm the leadership",
            Transfer => "transfer the leadership to node 2",
            ForceTransfer => "force a leadership transfer to node 3",
            AddLearner => "add the learner 6",
            AddSecondLearner => "add the learner 7",
            Move => "change the address of node 2",
            RemoveSelf => "remove node 1",
            RemoveTarget => "force the removal of node 2",
            RemoveVoter => "remove node 3",
            Promote => "promote the learner 6",
            RemoveLearner => "remove the learner 6",
        }
    }

    /// Whether the call takes the node's lock again after a wait.
    pub(super) fn has_steps(self) -> bool {
        matches!(self, RemoveTarget | RemoveVoter | Promote)
    }

    /// Starts the call. `command` is a unique text, for a proposal or a new address.
    pub(super) fn begin(self, node: &Node, known: Known, command: String) -> Pending {
        let (threads, outside) = (node.internals(), &mut Outside::caller());
        let success = |()| "success".to_string();
        let removal = |id: NodeId| Change::Remove(id);
        match self {
            Read => later(node.read_barrier_async().started(), success),
            Snapshot => later(node.snapshot_async().started(), |last| {
                format!("a snapshot up to entry {}", last.index)
            }),
            WaitForChange => later(
                node.wait_for_change_async(known.leadership).started(),
                |seen| format!("{} with leader {}", seen.term, or_none(seen.leader)),
            ),
            WaitForApplied => later(
                node.wait_for_applied_async(known.applied + 1).started(),
                success,
            ),
            GetStatus => at_once(summary(&node.status())),
            CheckLeader => {
                threads.check_leader(outside);
                at_once("nothing".into())
            }
            Stop => at_once(or_none(threads.stop(outside, Stopped::Shutdown))),
            Propose | ProposeTwo => {
                let (proposals, refusal) = match self {
                    ProposeTwo => node.propose_all([format!("{command}a"), format!("{command}b")]),
                    _ => match node.propose(command) {
                        Ok(proposal) => (vec![proposal], Ok(())),
                        Err(why) => (Vec::new(), Err(why)),
                    },
                };
                Box::pin(async move {
                    let mut replies = Vec::new();
                    for proposal in proposals {
                        let (index, reply) = (proposal.index(), proposal.await?);
                        let reply = reply.escape_ascii();
                        replies.push(format!("the reply to {reply} at index {index}"));
                    }
                    refusal?;
                    Ok(list(replies))
                })
            }
            OpenSession => {
                let patience = Duration::from_secs(60);
                let begun = node.call(SessionRequest::Open { patience });
                Box::pin(async move {
                    match begun?.await? {
                        SessionReply::Opened { session } => Ok(format!("session {session}")),
                        _ => Ok("no session".into()),
                    }
                })
            }
            Confirm => later(node.confirm_leadership_async().started(), |term| {
                term.to_string()
            }),
            Transfer | ForceTransfer => {
                let begun = match self {
                    Transfer => threads.begin_transfer(outside, RIVAL),
                    _ => threads.force_transfer(outside, FIRST_LEADER),
                };
                later(ready(begun), |term| format!("a transfer in {term}"))
            }
            AddLearner | AddSecondLearner => change(|caller| {
                let id = if self == AddLearner {
                    LEARNER
                } else {
                    SECOND_LEARNER
                };
                let address = String::new();
                threads.change_members(outside, &Change::AddLearner { id, address }, caller)
            }),
            Move => change(|caller| threads.move_member(outside, RIVAL, &command, caller)),
            RemoveSelf => change(|caller| threads.change_members(outside, &removal(OWN), caller)),
            RemoveTarget => later(
                node.force_change_members_async(&removal(RIVAL)).started(),
                success,
            ),
            RemoveLearner => change(|to| threads.change_members(outside, &removal(LEARNER), to)),
            RemoveVoter => later(
                node.change_members_async(&removal(FIRST_LEADER)).started(),
                success,
            ),
            Promote => later(
                node.change_members_async(&Change::Promote(LEARNER))
                    .started(),
                success,
            ),
        }
    }
}

fn at_once(result: String) -> Pending {
    Box::pin(ready(Ok(result)))
}

fn later<T: 'static, E: Into<BoxError>>(
    result: impl Future<Output = Result<T, E>> + Send + 'static,
    describe: fn(T) -> String,
) -> Pending {
    Box::pin(async move { result.await.map(describe).map_err(Into::into) })
}

/// Starts a membership change without a wait, as the UDP server does.
fn change(begin: impl FnOnce(Responder<Decided>) -> Result<(), ChangeRefused>) -> Pending {
    let (caller, decided) = Responder::promise();
    let begun = begin(caller);
    Box::pin(async move {
        begun?;
        decided.await.ok_or("the node has dropped the call")??;
        Ok("success".into())
    })
}

fn summary(status: &Status) -> String {
    format!(
        "{} in {} with leader {}, {} voters, and {} of {} entries committed",
        status.role,
        status.term,
        or_none(status.leader),
        status.members.len(),
        status.commit_index,
        status.last_log.index
    )
}
