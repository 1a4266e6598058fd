//! What a node measures about itself. Every critical section reports to it with the lock held, so
//! plain numbers are enough.

use std::time::Duration;

use super::commit_latency::CommitTimer;
use super::disk_watch::DiskWatch;
use super::events::{Event, Observed};
use super::leader_loss::{LeaderLoss, LostLeader, RaisedBy};
use super::metrics::Metrics;
use crate::Time;
use crate::raft::{Body, Message, Raft, RoleKind, Write};

pub(crate) struct Measures {
    /// The counters. The gauges are read when they are asked for.
    pub(crate) counts: Metrics,
    pub(crate) commits: CommitTimer,
    pub(crate) disk: DiskWatch,
    /// The leader that was lost last, and when.
    lost: Option<(Time, LostLeader)>,
    /// The message that raised the term in this section.
    raised: Option<RaisedBy>,
    /// When the write in progress began.
    write_began: Time,
    /// When the snapshot began that the node is taking.
    snapshot_began: Option<Time>,
    /// The state after the last section.
    seen: Observed,
}

impl Measures {
    pub(crate) fn new(raft: &Raft) -> Measures {
        Measures {
            counts: Metrics::default(),
            commits: CommitTimer::default(),
            disk: DiskWatch::default(),
            lost: None,
            raised: None,
            write_began: Time::ZERO,
            snapshot_began: None,
            seen: Observed::of(raft),
        }
    }

    /// Notes the sender of a message if it will raise the term.
    pub(crate) fn receives(&mut self, raft: &Raft, message: &Message) {
        self.counts.messages_received += 1;
        if message.term > raft.term() {
            let (from, body) = (message.from, message.body.request());
            let asked = matches!(body, Body::RequestVote { handed_over, .. } if *handed_over);
            let transferred = asked || raft.transferring_to() == Some(from);
            self.raised = Some(RaisedBy { from, transferred });
        }
    }

    pub(crate) fn write_begins(&mut self, raft: &Raft, write: &Write, now: Time) {
        self.write_began = now;
        let entries = write.batch.log.as_ref().map_or(0, |log| log.entries.len());
        self.counts.writes += 1;
        self.counts.entries_written += entries as u64;
        self.counts.bytes_written += raft.bytes_being_written();
    }

    pub(crate) fn write_ends(&mut self, now: Time) {
        self.counts.write_time += now.since(self.write_began);
    }

    /// Compares the state at the end of a section with that after the last one. Returns the leader
    /// if it was lost.
    pub(crate) fn section_ends(
        &mut self,
        raft: &Raft,
        now: Time,
        takes_snapshot: bool,
    ) -> Option<LostLeader> {
        self.commits.section_ends(raft, now);
        self.snapshot_began = takes_snapshot.then_some(self.snapshot_began.unwrap_or(now));
        let new = Observed::of(raft);
        let old = std::mem::replace(&mut self.seen, new);
        let term = old.hard_state.term;
        let raised = self.raised.take().filter(|_| raft.term() > term);
        let counts = &mut self.counts;
        match new.campaign_since(&old) {
            Some(Event::PreVote) => counts.pre_votes_started += 1,
            Some(_) => counts.elections_started += 1,
            None => {}
        }
        if new.role == RoleKind::Leader && old.role != RoleKind::Leader {
            counts.elections_won += 1;
        }
        counts.entries_committed += new.commit - old.commit;
        match new.snapshot_since(&old) {
            Some(Event::ReceivesSnapshot(_)) => counts.snapshots_received += 1,
            Some(_) => counts.snapshots_taken += 1,
            None => {}
        }
        if (raft.term(), new.leader) == (term, old.leader) {
            return None;
        }
        counts.leaders_seen += u64::from(new.leader.is_some());
        let leader = old.leader.filter(|_| new.leader != old.leader)?;
        counts.leaders_lost += 1;
        let lost = LostLeader {
            leader,
            term,
            why: LeaderLoss::of(raft, raised, old.leader_has_ended),
            ago: Duration::ZERO,
        };
        self.lost = Some((now, lost));
        Some(lost)
    }

    /// The leader that was lost last.
    pub(crate) fn lost_leader(&self, now: Time) -> Option<LostLeader> {
        let (at, lost) = self.lost?;
        let ago = now.since(at);
        Some(LostLeader { ago, ..lost })
    }

    /// How long the node has been taking a snapshot.
    pub(crate) fn taking_snapshot(&self, now: Time) -> Option<Duration> {
        self.snapshot_began.map(|began| now.since(began))
    }
}
