//! Simulated callers of a node's API. They check that every call gets a correct result in time.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use biglock::node::{Decided, NodeState, Responder, Seen, Served, SnapshotTaken, WaitCondition};
use biglock::raft::{Change, Payload, Raft};
use biglock::{
    ConfirmError, NodeId, Position, ProposeError, ReadError, Stopped, Term, Time, Undecided,
};
use biglock_spec::invariants::{Proposal, check_read, enforce};

use super::backup::BackupStep;
use super::goals::Reached;
use super::machine::{Machine, Thread};
use super::{Context, Disk};

/// A call to a node.
pub(super) enum Call {
    Propose(Payload),
    Change(Change),
    Read,
    /// A read whose query panics.
    FailingQuery,
    Confirm,
    Snapshot,
    Backup,
    /// The snapshot request that follows a backup's read. The backup must include this log index.
    SnapshotForBackup(u64),
    Watch(WaitCondition),
}

/// What an accepted call waits for.
#[derive(Clone, Copy, Debug)]
enum Awaits {
    Entry(Position),
    /// A read that must reflect this index: the cluster's commit index when the call began.
    Read(u64),
    /// A leadership confirmation, with the cluster's commit index when the call began. The flag is
    /// true if a later term already had a leader then, in which case the confirmation must fail.
    Confirmation(u64, bool),
    /// The read that starts a backup, with the cluster's commit index when the call began.
    ReadForBackup(u64),
    /// The snapshot for a backup, which must include this log index.
    SnapshotForBackup(u64),
    /// A snapshot that must include this log index.
    Snapshot(u64),
    Goal(WaitCondition),
}

impl Awaits {
    /// Whether the node itself must time the call out. False for a snapshot request, which waits as
    /// long as the disk takes. Also false if the caller chooses the timeout, as when it waits for a
    /// leader or for an applied index.
    fn has_deadline(self) -> bool {
        match self {
            Awaits::Snapshot(_) | Awaits::SnapshotForBackup(_) => false,
            Awaits::Goal(goal) => matches!(
                goal,
                WaitCondition::Learner(_)
                    | WaitCondition::MemberChange { .. }
                    | WaitCondition::Transfer { .. }
            ),
            _ => true,
        }
    }
}

#[derive(Debug)]
enum Returned {
    Decided(Decided),
    Served(Served),
    Snapshot(SnapshotTaken),
    Seen(Seen),
}

/// Tracks the pending calls to one running node. All times are measured on that node's clock.
pub(super) struct Callers {
    /// The pending calls by call number, each with its start time.
    waiting: BTreeMap<u64, (Awaits, Time)>,
    calls: u64,
    /// The number of the call that `follow_next_call` selected. Cleared when that call succeeds.
    followed: Option<u64>,
    sender: Sender<(u64, Returned)>,
    results: Receiver<(u64, Returned)>,
    /// The node's commit index, and when the checks first saw that value.
    commit: (u64, Time),
    /// The node's applied index, and when the checks first saw that value.
    applied: (u64, Time),
    /// The times at which leadership confirmations recently failed. Each may leave a read pending
    /// in the protocol, which counts against `max_reads` until it times out.
    unconfirmed: Vec<Time>,
    /// When the latest message from each peer arrived.
    pub(super) last_contact: BTreeMap<NodeId, Time>,
    /// When the latest process pause ends. For calls that began earlier, the deadline is measured
    /// from this time.
    pub(super) resumed: Time,
}

impl Default for Callers {
    fn default() -> Callers {
        let (sender, results) = channel();
        Callers {
            waiting: BTreeMap::new(),
            calls: 0,
            followed: None,
            sender,
            results,
            commit: (0, Time::ZERO),
            applied: (0, Time::ZERO),
            unconfirmed: Vec::new(),
            last_contact: BTreeMap::new(),
            resumed: Time::ZERO,
        }
    }
}

/// The time within which a node must answer a call or time it out, including a margin. Reads take
/// longest: up to 3 election timeouts to get a read index, and then, like a write, up to 10 for the
/// entry to be applied.
fn longest_wait(raft: &Raft) -> Duration {
    raft.settings().election_timeout_max * 15
}

impl Machine {
    /// Makes a call. Returns whether the node accepted it.
    pub(super) fn begin(&mut self, context: &mut Context, call: Call) -> bool {
        let (now, is_paused) = (self.clock(context.now), self.is_paused(context.now));
        let Some(node) = self.node.as_mut().filter(|_| !is_paused) else {
            return false;
        };
        node.callers.calls += 1;
        let (number, sender) = (node.callers.calls, node.callers.sender.clone());
        let longest = longest_wait(&node.shared.raft);
        node.callers.unconfirmed.retain(|&at| now < at + longest);
        let mut caller = Caller {
            unconfirmed: node.callers.unconfirmed.len(),
            number,
            sender,
            committed: context.checks.last_committed(),
            latest_led: context.checks.invariants.latest_led,
            reached: None,
            panics: false,
        };
        let (awaits, now, work) = self.section(context, |node, now| {
            (caller.call(node, now, call), now, node.take_work())
        });
        if let Some(goal) = caller.reached {
            context.reaches(goal, true);
        }
        if let Some((node, awaits)) = self.node.as_mut().zip(awaits) {
            node.callers.waiting.insert(number, (awaits, now));
        }
        self.carry_out(context, Thread::Caller, work);
        self.settle(context);
        awaits.is_some()
    }
}

struct Caller {
    /// The number of reads that failed leadership confirmations may have left pending in the node.
    unconfirmed: usize,
    number: u64,
    sender: Sender<(u64, Returned)>,
    /// The highest commit index of all nodes.
    committed: u64,
    /// The latest term that had a leader.
    latest_led: Term,
    reached: Option<Reached>,
    /// Whether the call's callback panics after it has reported the result.
    panics: bool,
}

impl Caller {
    fn responder<T: 'static>(&self, kind: fn(T) -> Returned) -> Responder<T> {
        let (number, sender) = (self.number, self.sender.clone());
        let panics = self.panics;
        Responder::call(move |_, result| {
            let _ = sender.send((number, kind(result)));
            if panics {
                // `resume_unwind` skips the panic hook, which would report this panic as a failure.
                std::panic::resume_unwind(Box::new("the query fails"));
            }
        })
    }

    fn call(&mut self, node: &mut NodeState, now: Time, call: Call) -> Option<Awaits> {
        let (id, last) = (node.raft.id(), node.raft.log().last());
        let next = Position {
            term: node.raft.term(),
            index: last.index + 1,
        };
        let appends = match call {
            Call::Propose(payload) => self.propose(node, now, payload),
            Call::Change(change) => {
                let accepted = node
                    .change_members(now, &change, self.responder(Returned::Decided))
                    .is_ok();
                let promotes = accepted && matches!(change, Change::Promote(_));
                self.reached = promotes.then_some(Reached::Promotion);
                accepted
            }
            Call::Read => return self.read(node, now).map(Awaits::Read),
            Call::FailingQuery => {
                self.panics = true;
                return self.read(node, now).map(Awaits::Read);
            }
            Call::Confirm => return self.confirm(node, now),
            Call::Backup => return self.read(node, now).map(Awaits::ReadForBackup),
            Call::SnapshotForBackup(committed) => {
                node.want_snapshot(self.responder(Returned::Snapshot))
                    .ok()?;
                return Some(Awaits::SnapshotForBackup(committed));
            }
            Call::Snapshot => {
                let applied = node.raft.knows_members().then(|| node.raft.applied());
                node.want_snapshot(self.responder(Returned::Snapshot))
                    .ok()?;
                return Some(Awaits::Snapshot(applied.unwrap_or(0)));
            }
            Call::Watch(goal) => {
                node.watch(now, goal, self.responder(Returned::Seen));
                return Some(Awaits::Goal(goal));
            }
        };
        assert!(
            appends || node.raft.log().last() == last,
            "{id} refuses a call, and appends its entry"
        );
        appends.then_some(Awaits::Entry(next))
    }

    fn propose(&mut self, node: &mut NodeState, now: Time, payload: Payload) -> bool {
        let (raft, size) = (&node.raft, payload.command_len());
        let leads = raft.role().leading().is_some();
        let leaves = raft.members_since() <= raft.commit() && !raft.members().votes(raft.id());
        let transfers = raft.transferring_to().is_some() || (leads && leaves);
        let (fits, is_long) = (
            size <= raft.max_command(),
            size > raft.settings().max_command(),
        );
        let unapplied = raft.log().iter_from(raft.applied() + 1);
        let backlog: usize = unapplied.map(|(_, entry)| entry.size()).sum();
        let needed = backlog + biglock::Entry::OVERHEAD + payload.size();
        let is_full = backlog > 0 && needed > raft.settings().max_unapplied;
        let (_, result) = node.propose(now, [(payload, self.responder(Returned::Decided))]);
        let is_true = match &result {
            Ok(()) => {
                self.reached = is_long.then_some(Reached::LongCommand);
                leads && fits && !transfers && !is_full && node.stopped().is_none()
            }
            Err(ProposeError::Busy) => {
                self.reached = is_full.then_some(Reached::BacklogFull);
                is_full || !fits
            }
            Err(ProposeError::NotLeader { leader }) => !leads && *leader == node.raft.leader(),
            Err(ProposeError::Transferring) => transfers,
            Err(ProposeError::TooLarge { .. }) => !fits,
            Err(_) => node.stopped().is_some(),
        };
        assert!(
            is_true,
            "{} wrongly answers {result:?} to a proposal of {size} bytes, with {backlog} unapplied",
            node.raft.id()
        );
        result.is_ok()
    }

    fn may_be_busy(&self, node: &NodeState) -> bool {
        node.waiting_callers() + self.unconfirmed >= node.raft.settings().max_reads
    }

    fn confirm(&self, node: &mut NodeState, now: Time) -> Option<Awaits> {
        let result = node.confirm_leadership(now, self.responder(Returned::Served));
        let leads = node.raft.role().leading().is_some();
        let is_true = match &result {
            Ok(term) => leads && *term == node.raft.term(),
            Err(ConfirmError::NotLeader { leader }) => !leads && *leader == node.raft.leader(),
            Err(ConfirmError::Busy) => self.may_be_busy(node),
            Err(_) => node.stopped().is_some(),
        };
        assert!(
            is_true,
            "{} wrongly answers {result:?} to a confirmation",
            node.raft.id()
        );
        let is_deposed = result.ok()? < self.latest_led;
        Some(Awaits::Confirmation(self.committed, is_deposed))
    }

    /// Starts a read. If the node accepts it, returns the log index that the read must reflect.
    fn read(&mut self, node: &mut NodeState, now: Time) -> Option<u64> {
        let result = node.read(now, self.responder(Returned::Served));
        let is_true = match &result {
            Ok(()) => return Some(self.committed),
            Err(ReadError::Busy) => {
                self.reached = Some(Reached::TooManyReads);
                self.may_be_busy(node)
            }
            Err(ReadError::Removed) => node.raft.is_removed(),
            Err(_) => node.stopped().is_some(),
        };
        assert!(
            is_true,
            "{} wrongly answers {result:?} to a read",
            node.raft.id()
        );
        None
    }
}

impl Callers {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn follow_next_call(&mut self) {
        self.followed = Some(self.calls + 1);
    }

    pub(super) fn followed_call_has_succeeded(&self) -> bool {
        self.followed.is_none()
    }

    /// Whether any call other than a watch is pending. Watches do not count, because they may wait
    /// for a change in the cluster that never comes.
    pub(super) fn are_busy(&self) -> bool {
        self.waiting
            .values()
            .any(|(awaits, _)| !matches!(awaits, Awaits::Goal(_)))
    }

    /// Whether any pending call has a deadline, and so must return even if the node's disk hangs.
    pub(super) fn have_deadline(&self) -> bool {
        self.waiting
            .values()
            .any(|(awaits, _)| awaits.has_deadline())
    }

    /// Checks the call results that have arrived. For each result that belongs to a backup, returns
    /// that backup's next step.
    pub(super) fn check_results(
        &mut self,
        context: &mut Context,
        node: &NodeState,
        disk: &Disk,
        now: Time,
    ) -> Vec<BackupStep> {
        let (raft, id) = (&node.raft, node.raft.id());
        let mut steps = Vec::new();
        for (number, result) in self.results.try_iter() {
            let Some((awaits, since)) = self.waiting.remove(&number) else {
                panic!("{id} refused a call, and gives it the result {result:?}");
            };
            if let Returned::Decided(Ok(_)) | Returned::Served(Ok(())) | Returned::Snapshot(Ok(_)) =
                result
            {
                self.followed.take_if(|followed| *followed == number);
            }
            let may_fail = !context.checks.is_calm;
            let is_late = now >= since + raft.settings().election_timeout_max;
            let (is_true, reached) = match (awaits, &result) {
                (Awaits::Entry(at), Returned::Decided(Ok(reply))) => (
                    context.checks.reply(at) == Some(reply) && at.index <= raft.applied(),
                    None,
                ),
                (Awaits::Entry(at), Returned::Decided(Err(Undecided::Lost))) => {
                    context.checks.invariants.report_lost(Proposal::At(at));
                    (true, Some(Reached::ProposalLost))
                }
                (_, Returned::Decided(Err(Undecided::Unknown))) => {
                    (may_fail, Some(Reached::ProposalUnknown))
                }
                (Awaits::Read(index), Returned::Served(Ok(()))) => {
                    enforce(check_read(id, raft.applied(), index));
                    (true, Some(Reached::Read))
                }
                (Awaits::Confirmation(index, is_deposed), Returned::Served(Ok(()))) => {
                    enforce(check_read(id, raft.applied(), index));
                    (!is_deposed, Some(Reached::Confirmation))
                }
                (Awaits::Confirmation(..), Returned::Served(Err(ReadError::NoLeader))) => {
                    self.unconfirmed.push(now);
                    (may_fail, None)
                }
                (Awaits::ReadForBackup(index), Returned::Served(Ok(()))) => {
                    enforce(check_read(id, raft.applied(), index));
                    steps.push(BackupStep::TakeSnapshot(index));
                    (true, None)
                }
                (Awaits::SnapshotForBackup(index), Returned::Snapshot(Ok(_))) => {
                    steps.push(BackupStep::FindSnapshot(index));
                    (true, None)
                }
                (_, Returned::Served(Err(ReadError::NoLeader))) => {
                    (may_fail && is_late, Some(Reached::ReadGivenUp))
                }
                (Awaits::Snapshot(index), Returned::Snapshot(Ok(last))) => {
                    let durable = disk.inspect(|stored| stored.log.before());
                    (
                        index <= last.index && *last <= durable,
                        Some(Reached::SnapshotOnRequest),
                    )
                }
                (_, Returned::Snapshot(Err(Stopped::SnapshotAbandoned(_)))) => {
                    (may_fail && disk.was_full(), Some(Reached::NoSpaceForCaller))
                }
                (Awaits::Goal(goal), Returned::Seen(Ok(seen))) => {
                    let is_reached = match goal {
                        WaitCondition::Leader => seen.leader.is_some(),
                        WaitCondition::Change(before) => *seen != before,
                        WaitCondition::Applied(index) => index <= raft.applied(),
                        WaitCondition::Transfer { to, .. } if !may_fail => seen.leader == Some(to),
                        WaitCondition::Transfer { .. } => seen.leader.is_some() || is_late,
                        WaitCondition::Learner(_) | WaitCondition::MemberChange { .. } => true,
                        WaitCondition::Stop => false,
                    };
                    let leads = seen.leader.is_none()
                        || seen.leader == context.checks.invariants.cluster.leader_of(seen.term);
                    (is_reached && leads, Some(Reached::WatchEnds))
                }
                _ => (node.stopped().is_some(), Some(Reached::StopWithCallers)),
            };
            assert!(
                is_true,
                "{id} gives a caller that waits for {awaits:?} the wrong result {result:?}"
            );
            if let Some(goal) = reached {
                context.reaches(goal, true);
            }
        }
        steps
    }

    /// Checks that every call with a deadline returns within `longest_wait`, even if the node's
    /// threads are blocked. The allowed time starts over whenever the applied index advances or a
    /// process pause ends.
    pub(super) fn check_deadlines(&mut self, raft: &Raft, now: Time) {
        if self.applied.0 != raft.applied() {
            self.applied = (raft.applied(), now);
        }
        for &(awaits, since) in self.waiting.values().filter(|call| call.0.has_deadline()) {
            assert!(
                now < since.max(self.applied.1).max(self.resumed) + longest_wait(raft),
                "a call to {} does not end: it has waited {:?} for {awaits:?}",
                raft.id(),
                now.since(since)
            );
        }
    }

    /// Checks that every pending call has a valid reason to still be waiting. Call this only while
    /// all of the node's threads are idle.
    pub(super) fn check_waiting(&mut self, node: &NodeState, now: Time) {
        let raft = &node.raft;
        if self.commit.0 != raft.commit() {
            self.commit = (raft.commit(), now);
        }
        let in_time = |since: Time| now < since.max(self.resumed) + longest_wait(raft);
        for &(awaits, since) in self.waiting.values() {
            let may_wait = match awaits {
                Awaits::Entry(at) => at.index > raft.commit() && in_time(since.max(self.commit.1)),
                Awaits::Snapshot(_) | Awaits::SnapshotForBackup(_) => {
                    let timeout = raft.settings().election_timeout_max;
                    raft.pauses_snapshots() && now < since + timeout
                }
                Awaits::Goal(WaitCondition::Leader) => raft.leader().is_none(),
                Awaits::Goal(WaitCondition::Change(seen)) => node.leadership() == seen,
                Awaits::Goal(WaitCondition::Applied(index)) => index > raft.commit(),
                Awaits::Goal(WaitCondition::Stop) => true,
                _ => in_time(since),
            };
            assert!(
                may_wait && node.stopped().is_none(),
                "{} leaves a caller without a result, which has waited {:?} for {awaits:?}",
                raft.id(),
                now.since(since)
            );
        }
    }
}
