//! Waits for the cluster to recover from its faults.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail};
use biglock::NodeId;

use super::cluster::leader;
use super::rounds::Run;

/// The time limit for recovery after the last fault has ended. Within it, all nodes must agree on a
/// leader and catch up.
const RECOVERY: Duration = Duration::from_secs(30);

/// The interval at which a cluster that recovers is polled.
const POLL: Duration = Duration::from_millis(100);

impl Run {
    /// Waits for the cluster to recover after the faults have ended. Every node must be running,
    /// follow the same leader and catch up, and a write must succeed.
    ///
    /// # Errors
    /// If the cluster does not recover in time.
    pub fn recover(&mut self) -> anyhow::Result<()> {
        for request in self.requests.drain(..) {
            let _ = request.join();
        }
        let begin = self.clock.now();
        let (mut start, mut goal) = (begin, None);
        loop {
            self.cluster.check_processes()?;
            self.cluster.start_missing()?;
            if let Some(replacement) = self.replacement.take() {
                if replacement.has_ended() {
                    replacement.finish(&mut self.cluster)?
                } else {
                    self.replacement = Some(replacement)
                }
                start = self.clock.now();
            }
            let Err(why) = self.check_recovery(&mut goal) else {
                break;
            };
            if self.clock.now().since(start) > RECOVERY {
                bail!(
                    "the cluster did not recover within {RECOVERY:?} after the last fault: {why}"
                );
            }
            self.wait(POLL)?;
        }
        let client = self.client(RECOVERY)?;
        let written = client.put("recovered", self.faults.to_string());
        written.context("the cluster has a leader, but accepts no write")?;
        let took = self.clock.now().since(begin).as_secs_f64();
        self.report(format_args!("recovered within {took:.1} s"));
        Ok(())
    }

    /// Checks that all nodes agree on the leader and the members, and have applied the index
    /// `goal`. The first call that finds a leader sets `goal` to the highest commit index.
    fn check_recovery(&self, goal: &mut Option<u64>) -> Result<(), String> {
        if self.replacement.is_some() {
            return Err("a member is being replaced".into());
        }
        let statuses = self.cluster.statuses();
        let mut known = Vec::new();
        for (id, status) in statuses {
            known.push(status.ok_or(format!("node {id} does not answer"))?);
        }
        let leader = leader(&known).ok_or("there is no leader")?;
        let expected: BTreeSet<NodeId> = known.iter().map(|status| status.id).collect();
        let commit = known.iter().map(|status| status.commit_index).max();
        let goal = *goal.get_or_insert(commit.unwrap_or_default());
        for status in &known {
            let id = status.id;
            if status.leader != Some(NodeId(leader.into())) {
                return Err(format!("{id} does not follow node {leader}: {status}"));
            }
            if status.members != expected || !status.learners.is_empty() {
                return Err(format!("{id} has other members: {status}"));
            }
            if status.applied_index < goal {
                return Err(format!("{id} has not caught up to entry {goal}: {status}"));
            }
        }
        Ok(())
    }
}
