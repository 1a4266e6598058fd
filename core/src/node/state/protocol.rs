//! The sections that drive the protocol: messages, elections and heartbeats.

use super::NodeState;
use crate::raft::{Ballot, ProcessCheck, Term, Verdict};
use crate::{Message, Time};

/// Identifies a campaign: its term, and the attempt if it is a pre-vote.
pub(super) type Campaign = (Term, Option<u64>);

impl NodeState {
    /// Handles a message. If it wins a pre-vote, the election begins without another thread.
    pub fn receive(&mut self, now: Time, message: Message) {
        if self.stopped.is_none() {
            let at = self.at(now);
            self.measures.receives(&self.raft, &message);
            let was_open = self.raft.standing().is_none();
            self.raft.receive(at, message);
            if let Some(pre_vote) = self.raft.campaign_running().filter(|_| was_open)
                && let Some(ballot) = self.raft.follow_pre_vote(at)
            {
                self.next_ballot = Some((ballot, pre_vote));
            }
        }
    }

    /// Starts an election, because the election deadline has passed.
    pub fn campaign(&mut self, now: Time) -> Ballot {
        let at = self.at(now);
        self.next_ballot = None;
        self.raft.campaign(at)
    }

    /// What to do about the campaign of this ballot, or about the election with which a receiver
    /// has continued it. `None` while it waits for votes.
    pub fn verdict(&self, ballot: &Ballot, now: Time) -> Option<Verdict> {
        self.verdict_of(ballot.campaign(), now)
    }

    /// The same for a predicate, which cannot hold the ballot.
    pub(crate) fn verdict_of(&self, campaign: Campaign, now: Time) -> Option<Verdict> {
        let campaign = match &self.next_ballot {
            Some((ballot, pre_vote)) if *pre_vote == campaign => ballot.campaign(),
            _ => campaign,
        };
        self.raft.verdict_of(campaign, now)
    }

    /// The running campaign. An election that a receiver has started counts as its pre-vote, whose
    /// ballot the election thread still holds.
    pub(super) fn awaited_campaign(&self) -> Option<Campaign> {
        let running = self.raft.campaign_running()?;
        match &self.next_ballot {
            Some((ballot, pre_vote)) if ballot.campaign() == running => Some(*pre_vote),
            _ => Some(running),
        }
    }

    /// Continues an election. Rule 5: the lock was free since the last section, so nothing is
    /// assumed. Spending the ballot checks everything again.
    pub fn count_votes(&mut self, now: Time, ballot: Ballot) -> Option<Ballot> {
        let at = self.at(now);
        let ballot = self.next_ballot.take().map_or(ballot, |(next, _)| next);
        self.raft.count_votes(at, ballot)
    }

    /// When the leader thread has work next: heartbeats to send, reads to repeat, requests to give
    /// up.
    pub fn upkeep_due(&self) -> Option<Time> {
        let raft = &self.raft;
        let all = [
            raft.process_check_due(),
            self.watches.due(raft),
            self.measures.disk.due(),
            self.snapshot_pause_end(),
            raft.heartbeat_due(),
            raft.retry_due(),
            self.pending.abandon_at(),
            self.pending.blocked_reads_end(self.applicable()),
        ];
        let earlier = |first: Time, due: Option<Time>| first.min(due.unwrap_or(Time::NEVER));
        Some(all.into_iter().fold(Time::NEVER, earlier)).filter(|due| *due < Time::NEVER)
    }

    /// When the first heartbeats would be due if this node won its next election at once. An idle
    /// leader thread sleeps until then, so the winner need not wake it before it announces itself.
    pub(crate) fn earliest_heartbeat(&self, now: Time) -> Option<Time> {
        let heartbeat = self.raft.election_deadline()? + self.raft.settings().heartbeat;
        (now < heartbeat).then_some(heartbeat)
    }

    /// Does the upkeep that is due.
    pub fn upkeep(&mut self, now: Time) {
        let at = self.at(now);
        self.process_check = self.raft.check_process(at);
        if self.raft.heartbeat_due().is_some_and(|due| due <= now) {
            self.raft.heartbeat(at);
        }
        if self.raft.retry_due().is_some_and(|due| due <= now) {
            self.raft.retry(at);
        }
        self.unblock_followers(at);
        self.end_snapshot_pause(now);
        self.measures.disk.check(&self.raft, now);
        if self.pending.abandon_at().is_some_and(|at| at <= now) {
            // Its caller would propose a long command again while the first copy is on its way.
            let needed = self.raft.time_for_longest_entry(self.applicable());
            let timeout = self.raft.settings().operation_timeout();
            self.pending.prolong(now, timeout, needed);
        }
        self.pending.abandon(self.applicable(), now);
        self.pending.give_up_blocked_reads(self.applicable(), now);
    }

    /// Asks about the leader's process now, unless a question was asked a moment ago. Then the
    /// leader thread asks later.
    pub fn check_leader(&mut self, now: Time) {
        let at = self.at(now);
        self.raft.suspect_leader(at);
        self.process_check = self.raft.check_process(at);
    }

    /// Handles the transport's report that a process has crashed. Returns whether this node now
    /// considers its leader crashed.
    pub fn process_ended(&mut self, now: Time, check: ProcessCheck) -> bool {
        let at = self.at(now);
        self.measures.counts.leader_ends_reported += 1;
        self.stopped().is_none() && self.raft.process_ended(at, check)
    }
}
