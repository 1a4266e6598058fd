//! What a node reports about itself to its user.

use super::commit_latency::CommitLatency;
use super::status::{NoLeader, StatusDetails};
use super::{Leadership, Metrics, NodeState, NodeThreads, Status};
use crate::Outside;
use crate::raft::RoleKind;

impl NodeThreads {
    /// The state of the node, from one critical section.
    pub fn status(&self, outside: &mut Outside) -> Status {
        let (mut status, commits) =
            self.monitor()
                .enter(outside, "look at the status", |section| {
                    let now = section.now();
                    let mut status = Status::of(&section.raft, now);
                    status.details = StatusDetails::of(section, now);
                    if let Some(why) = section.stopped() {
                        status.role = section.role();
                        (status.leader, status.transferring_to) = (None, None);
                        status.details.followers.clear();
                        status.no_leader = Some(NoLeader::Stopped {
                            why: why.to_string(),
                        });
                    }
                    (status, section.measures.commits.recent())
                });
        status.details.commit_latency = CommitLatency::of(commits);
        status
    }

    /// The role and the leadership, which cost less than the whole status.
    pub(super) fn role(&self, outside: &mut Outside) -> (RoleKind, Leadership) {
        self.monitor()
            .enter(outside, "look at the role", |section| {
                (section.role(), section.leadership())
            })
    }

    /// The counters of the node, and its current numbers.
    pub fn metrics(&self, outside: &mut Outside) -> Metrics {
        self.monitor()
            .enter(outside, "read the metrics", |section| section.metrics())
    }
}

impl NodeState {
    /// The role that users see: a leader that has stopped leads no longer.
    fn role(&self) -> RoleKind {
        match self.raft.role().kind() {
            RoleKind::Leader if self.stopped().is_some() => RoleKind::Follower,
            role => role,
        }
    }

    /// The counters, and the current numbers.
    pub fn metrics(&self) -> Metrics {
        let raft = &self.raft;
        Metrics {
            term: raft.term().0,
            leads: u64::from(self.role() == RoleKind::Leader),
            has_leader: u64::from(self.leadership().leader.is_some()),
            last_index: raft.log().last().index,
            commit_index: raft.commit(),
            applied_index: raft.applied(),
            log_bytes: raft.log().bytes() as u64,
            snapshot_bytes: raft.snapshot_bytes(),
            waiting_callers: self.waiting_callers() as u64,
            ..self.measures.counts
        }
    }
}
