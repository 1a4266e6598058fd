//! Waits until a newly added node can serve requests, and explains why it is lagging if it cannot.

use std::net::SocketAddr;

use biglock::{NoLeader, Status};

use super::addition::Addition;
use super::admin::MemberList;
use super::node_status::{as_resolved_here, short_timeout};
use crate::monitoring::text;

impl Addition<'_> {
    /// Explains why the node at `at` has not yet received the log entry that added or promoted it.
    pub(super) fn why_behind(
        &self,
        members: &MemberList,
        at: SocketAddr,
        status: &Status,
    ) -> String {
        let client = self.client;
        match &status.no_leader {
            Some(NoLeader::NotAVoter) if status.term.0 == 0 => {
                return "the leader has not reached it yet".into();
            }
            Some(NoLeader::Stopped { why }) => return format!("it has stopped: {why}"),
            Some(why) => return format!("it has no leader: {why}"),
            None => {}
        }
        if let Some(progress) = client.details_at(at).and_then(|all| all.receiving_snapshot) {
            return format!("it is receiving {}", text::snapshot(&progress));
        }
        if let Some(leader) = status.leader
            && let Some(address) = members.get(&leader).and_then(|member| member.address)
            && let Some(of_leader) = client.details_at(address)
            && let Some(progress) = of_leader.followers.get(&status.id)
            && (progress.last_contact).is_none_or(|time| time > client.timeout / 2)
        {
            return format!(
                "it hears {leader}, but its replies do not reach that leader: check that its list \
                 of peers has the address {address} for {leader}, and look for a firewall"
            );
        }
        "it is still receiving the log or a snapshot".into()
    }

    /// Waits until a new voter has applied the committed log and can serve requests. Its promotion
    /// does not prove that, because a node acknowledges entries while it is still loading a
    /// snapshot.
    ///
    /// The node is queried at least once, even after the deadline. If that first query fails, this
    /// returns the error without waiting, because the node may be down or unreachable from here.
    pub fn await_service(&self, members: &MemberList) -> Result<(), String> {
        let client = self.client;
        let ask = |wait| (client.status_at(self.addr, members, wait)).map_err(|it| it.to_string());
        let mut answer = Ok(ask(short_timeout(client.timeout))?);
        let mut target = TargetIndex::default();
        loop {
            if let Ok((_, status)) = &answer {
                let (other, resolved) = (status.id, as_resolved_here(self.addr));
                if other != self.id {
                    return Err(format!("{other} listens on its address{resolved}"));
                }
                if let Some(NoLeader::Stopped { why }) = &status.no_leader {
                    return Err(format!("it has stopped: {why}"));
                }
                if target.is_reached(status) {
                    return Ok(());
                }
            }
            if client.now() >= self.until || client.pause().is_err() {
                break;
            }
            answer = ask(client.time_to_answer(self.until));
        }
        let (at, status) = answer.map_err(|why| format!("it no longer responds: {why}"))?;
        let reason = match target.0 {
            Some(_) => "it is still loading its state".into(),
            None => self.why_behind(members, at, &status),
        };
        Err(format!("{reason}; add it again to wait for it"))
    }
}

/// The log index that a new voter must apply to count as caught up: its commit index when it first
/// reported being a voter with a leader. The index then stays fixed, because in a busy cluster the
/// applied index may always trail the current commit index.
#[derive(Default)]
struct TargetIndex(Option<u64>);

impl TargetIndex {
    /// Whether the node has applied the target index and has no newer snapshot left to load. Sets
    /// the target the first time that `status` shows a voter with a leader.
    fn is_reached(&mut self, status: &Status) -> bool {
        if status.members.contains(&status.id) && status.leader.is_some() {
            self.0.get_or_insert(status.commit_index);
        }
        let has_applied =
            |target: u64| status.applied_index >= target.max(status.last_snapshot.index);
        self.0.is_some_and(has_applied)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The status of node 2, a voter.
    fn status(leader: Option<u64>, snapshot: u64, applied: u64, commit: u64) -> Status {
        let status = json!({
            "id": 2, "members": [1, 2], "learners": [], "members_committed": true,
            "term": 1, "role": "Follower", "leader": leader, "durable": true,
            "snapshot": { "term": 1, "index": snapshot }, "last": { "term": 1, "index": commit },
            "applied": applied, "commit": commit, "durable_log": commit,
        });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn later_entries_do_not_move_the_goal_but_a_later_snapshot_does() {
        let mut target = TargetIndex::default();
        // After a restart, only a leader tells the node what is committed.
        assert!(!target.is_reached(&status(None, 5, 5, 5)));
        assert!(!target.is_reached(&status(Some(1), 5, 5, 10)));
        assert!(!target.is_reached(&status(Some(1), 5, 9, 20)));
        assert!(!target.is_reached(&status(Some(1), 30, 10, 30)));
        assert!(target.is_reached(&status(Some(1), 30, 30, 40)));
    }
}
