//! What can happen to a node: the single inputs, and the sequences that are built from them.

use std::fmt;

use biglock::raft::Body;
use biglock::{Message, NodeId};

use self::Input::*;
use super::calls::Call::{self as ApiCall, *};
use super::messages::Mail::{self, *};
use super::messages::{self, describe};
use super::peers::{FIRST_LEADER, RIVAL};
use super::subject::{Caller, Subject};
use crate::world::THREADS;

/// A time in milliseconds after which a heartbeat is overdue, but no election timeout has passed.
pub(super) const SHORT: u64 = 50;
/// The default maximum election timeout, in milliseconds.
pub(super) const TIMEOUT: u64 = 300;

#[derive(Clone, PartialEq)]
pub(super) enum Input {
    // Single inputs. Another thread can interrupt them wherever they release the lock.
    Deliver(Box<Message>),
    Call(ApiCall),
    /// A membership change continues after its wait has ended.
    Resume,
    /// One iteration of the background thread with this name.
    Iteration(&'static str),
    /// The clock advances by this many milliseconds.
    Wait(u64),
    /// The transport reports that the node's latest probe found no process.
    CrashReport,

    /// Several inputs that run without interruption. This shows what a thread does if much has
    /// changed since it released the lock, for example if the node has lost and regained its
    /// leadership.
    Sequence(Vec<Input>),

    // The rest occur only in sequences and starting states.
    /// Delivers a message that is built for the node's state at that time.
    Send(Mail),
    /// This peer replies to the requests that it has received so far.
    Replies(NodeId),
    /// The background threads and the callers run until they have no work.
    Drain,
    /// Like `Drain`, and the peers also reply to every request.
    Settle,
    /// Like `Settle`, but ends as soon as the node leads.
    Elect,
    Disconnect(NodeId),
    Reconnect(NodeId),
    /// From now on, the node drops applied entries from memory.
    KeepLogOnDisk,
    /// From now on, no snapshot fits on the disk.
    FillDisk,
    DamageSnapshot,
}

/// Changes that take several unrelated inputs. Many of them restore something that a thread might
/// recheck, such as the role, the leader or the length of the log.
#[rustfmt::skip]
const STORIES: &[&[Input]] = &[
    &[Replies(RIVAL), Replies(FIRST_LEADER), Settle],
    &[Send(NewLeader), Wait(TIMEOUT), Elect],
    &[Send(DivergentLeader), Drain, Wait(TIMEOUT), Elect, Call(Propose), Drain],
    &[Send(NewLeader), Wait(TIMEOUT), Settle],
    &[Send(NewLeader), Send(NewLeader)],
    &[Replies(FIRST_LEADER), Call(AddSecondLearner)],
    &[Wait(TIMEOUT), Drain, Replies(RIVAL), Replies(FIRST_LEADER), Drain],
    &[Send(NewLeader), Send(FirstChunk), Drain],
    &[Send(NewLeader), Send(WholeSnapshot), Drain],
    &[Send(DivergentLeader), Send(CommitAll), Drain],
    &[Send(Heartbeat), Wait(TIMEOUT), Drain],
    &[Send(TwoEntries), Call(Read)],
    &[Send(TwoEntries), Drain, Call(Snapshot), Drain],
    &[Send(Removal), Send(CommitAll), Drain],
    &[Call(Propose), Settle, Call(Read), Send(ReadIndex)],
    &[Call(Propose), Settle, Call(Snapshot), Drain],
    &[Call(Transfer), Drain, Replies(RIVAL)],
    &[Call(AddLearner), Settle, Call(RemoveSelf)],
    &[Call(RemoveLearner), Settle, Call(AddLearner), Drain, Replies(RIVAL), Drain],
    &[Wait(SHORT), Settle, Call(Read), Call(Propose)],
    &[Wait(TIMEOUT), Drain, Wait(TIMEOUT), Elect],
    &[Wait(TIMEOUT), Send(Candidate(RIVAL))],
];

/// The single inputs that can reach `subject` now.
pub(super) fn singles(subject: &Subject) -> Vec<Input> {
    let due = THREADS
        .into_iter()
        .filter(|thread| subject.has_work(thread));
    let mut all = Vec::from_iter(due.map(Iteration));
    subject.look(|node| {
        let arriving = messages::all(&subject.fakes.peers(), node);
        all.extend(arriving.into_iter().map(|message| Deliver(message.into())));
        all.extend(ApiCall::all(node.raft).map(Call));
    });
    let can_resume = subject.locals().callers.iter().any(Caller::can_resume);
    all.extend(can_resume.then_some(Resume));
    all.extend(subject.fakes.record().probe.map(|_| CrashReport));
    all.extend([Wait(SHORT), Wait(TIMEOUT)]);
    all
}

/// Two sequences that continue `input` with its consequences: on the node, and in the cluster.
pub(super) fn continuations(input: &Input) -> [Input; 2] {
    [Drain, Settle].map(|rest| Sequence(vec![input.clone(), rest]))
}

/// `input`, and then requests that must take its effect into account.
pub(super) fn followed_by_clients(input: &Input) -> Input {
    Sequence(vec![
        input.clone(),
        Call(Read),
        Send(ReadIndex),
        Call(Propose),
    ])
}

pub(super) fn stories() -> impl Iterator<Item = Input> {
    STORIES.iter().map(|story| Sequence(story.to_vec()))
}

impl Input {
    /// This input, or the first input of this sequence.
    pub(super) fn first(&self) -> &Input {
        match self {
            Sequence(inputs) => &inputs[0],
            single => single,
        }
    }

    /// Whether this is a membership change that first waits until the leader is ready.
    ///
    /// Such a change is not atomic by design: it may append a test entry before its wait, and be
    /// refused afterwards. So each wait ends a step, and only the steps must be serializable.
    pub(super) fn has_phases(&self) -> bool {
        matches!(self, Resume) || matches!(self, Call(call) if call.has_steps())
    }

    /// Whether an election timeout passes during this input.
    pub(super) fn has_timeout(&self) -> bool {
        match self {
            Sequence(inputs) => inputs.contains(&Wait(TIMEOUT)),
            single => *single == Wait(TIMEOUT),
        }
    }

    /// Whether this input appends, writes or acknowledges entries.
    pub(super) fn replicates(&self) -> bool {
        match self {
            Deliver(message) => matches!(
                message.body.inner(),
                Body::AppendEntries { .. } | Body::AppendReply { .. }
            ),
            _ => matches!(
                self,
                Call(Propose | ProposeTwo | OpenSession) | Iteration("disk")
            ),
        }
    }

    pub(super) fn is_same_kind(&self, other: &Input) -> bool {
        match (self, other) {
            (Deliver(a), Deliver(b)) => a.body.name() == b.body.name(),
            _ => self == other,
        }
    }

    pub(super) fn message(&self) -> Option<&Message> {
        match self.first() {
            Deliver(message) => Some(message),
            _ => None,
        }
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Deliver(message) => write!(f, "{} from {}", describe(message), message.from),
            Call(call) => write!(f, "a call to {}", call.purpose()),
            Resume => f.write_str("the next step of a membership change"),
            Iteration(thread) => write!(f, "an iteration of the {thread} thread"),
            Wait(millis) => write!(f, "a pause of {millis} ms"),
            CrashReport => f.write_str("a report that the leader has crashed"),
            Sequence(inputs) => {
                let parts: Vec<String> = inputs.iter().map(Input::to_string).collect();
                f.write_str(&parts.join(", then "))
            }
            Send(mail) => f.write_str(mail.name()),
            Replies(peer) => write!(f, "the replies of {peer}"),
            Drain => f.write_str("the node's background work"),
            Settle => f.write_str("all resulting work and replies"),
            Elect => f.write_str("an election of node 1"),
            Disconnect(peer) => write!(f, "the loss of the link to {peer}"),
            Reconnect(peer) => write!(f, "the repair of the link to {peer}"),
            KeepLogOnDisk => f.write_str("a limit on the log in memory"),
            FillDisk => f.write_str("a full disk"),
            DamageSnapshot => f.write_str("damage to the snapshot"),
        }
    }
}
