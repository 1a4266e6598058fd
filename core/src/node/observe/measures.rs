//! What a node measures about itself. Every critical section reports to it with the lock held, so
//! plain numbers are enough.

use std::time::Duration;

use super::commit_latency::CommitTimer;
use super::leader_loss::{LeaderLoss, LostLeader, RaisedBy};
use super::{Leadership, Metrics};
use crate::Time;
use crate::raft::{Body, Message, Raft, RoleKind, Term, Write};

pub(super) struct Measures {
    /// The counters. The gauges are read when they are asked for.
    pub(super) counts: Metrics,
    pub(super) commits: CommitTimer,
    /// The leader that was lost last, and when.
    lost: Option<(Time, LostLeader)>,
    /// The message that raised the term in this section.
    raised: Option<RaisedBy>,
    /// When the write in progress began.
    write_began: Time,
    /// When the snapshot began that the node is taking.
    snapshot_began: Option<Time>,
    seen: Seen,
}

/// The part of the state after the last section that the counters need.
#[derive(Clone, Copy)]
struct Seen {
    leadership: Leadership,
    role: RoleKind,
    campaign: Option<(Term, Option<u64>)>,
    commit: u64,
    snapshot: u64,
    leader_has_ended: bool,
}

impl Seen {
    fn of(raft: &Raft, leadership: Leadership) -> Seen {
        Seen {
            leadership,
            role: raft.role().kind(),
            campaign: raft.campaign_running(),
            commit: raft.commit(),
            snapshot: raft.snapshot().map_or(0, |snapshot| snapshot.last.index),
            leader_has_ended: raft.leader_has_ended(),
        }
    }
}

impl Measures {
    pub(super) fn new(raft: &Raft, leadership: Leadership) -> Measures {
        Measures {
            counts: Metrics::default(),
            commits: CommitTimer::default(),
            lost: None,
            raised: None,
            write_began: Time::ZERO,
            snapshot_began: None,
            seen: Seen::of(raft, leadership),
        }
    }

    /// Notes the sender of a message if it will raise the term.
    pub(super) fn receives(&mut self, raft: &Raft, message: &Message) {
        self.counts.messages_received += 1;
        if message.term > raft.term() {
            let (from, body) = (message.from, message.body.request());
            let asked = matches!(
                body,
                Body::RequestVote {
                    handed_over: true,
                    ..
                }
            );
            let transferred = asked || raft.transferring_to() == Some(from);
            self.raised = Some(RaisedBy { from, transferred });
        }
    }

    pub(super) fn write_begins(&mut self, raft: &Raft, write: &Write, now: Time) {
        self.write_began = now;
        let entries = write.batch.log.as_ref().map_or(0, |log| log.entries.len());
        self.counts.writes += 1;
        self.counts.entries_written += entries as u64;
        self.counts.bytes_written += raft.bytes_being_written();
    }

    pub(super) fn write_ends(&mut self, now: Time) {
        self.counts.write_time += now.since(self.write_began);
    }

    /// Compares the state at the end of a section with that after the last one. Returns the leader
    /// if it was lost.
    pub(super) fn section_ends(
        &mut self,
        raft: &Raft,
        leadership: Leadership,
        now: Time,
        takes_snapshot: bool,
    ) -> Option<LostLeader> {
        self.commits.look(raft, now);
        self.snapshot_began = match takes_snapshot {
            true => self.snapshot_began.or(Some(now)),
            false => None,
        };
        let new = Seen::of(raft, leadership);
        let old = std::mem::replace(&mut self.seen, new);
        let raised = self.raised.take();
        let raised = raised.filter(|_| new.leadership.term > old.leadership.term);
        let counts = &mut self.counts;
        match new.campaign.filter(|_| new.campaign != old.campaign) {
            Some((_, Some(_))) => counts.pre_votes_started += 1,
            Some((_, None)) => counts.elections_started += 1,
            None => {}
        }
        if new.role == RoleKind::Leader && old.role != RoleKind::Leader {
            counts.elections_won += 1;
        }
        counts.entries_committed += new.commit - old.commit;
        if new.snapshot > old.snapshot {
            // A node takes snapshots of committed entries.
            match new.snapshot > old.commit {
                true => counts.snapshots_received += 1,
                false => counts.snapshots_taken += 1,
            }
        }
        if new.leadership == old.leadership {
            return None;
        }
        let Leadership { term, leader } = old.leadership;
        counts.leaders_seen += u64::from(new.leadership.leader.is_some());
        let leader = leader.filter(|_| new.leadership.leader != leader)?;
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
    pub(super) fn lost_leader(&self, now: Time) -> Option<LostLeader> {
        let (at, lost) = self.lost?;
        let ago = now.since(at);
        Some(LostLeader { ago, ..lost })
    }

    /// How long the node has been taking a snapshot.
    pub(super) fn taking_snapshot(&self, now: Time) -> Option<Duration> {
        self.snapshot_began.map(|began| now.since(began))
    }
}
