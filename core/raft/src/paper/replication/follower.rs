//! The follower's side of log replication (5.3): handling AppendEntries and sending the reply.

use crate::extensions::events;
use crate::paper::state::LogChange;
use crate::{
    AppendResult, Body, Conflict, Entries, Entry, HeartbeatRound, NodeId, Position, Raft, Role,
    StepContext,
};

impl Raft {
    /// Rejects a request from the leader of an earlier term: "reply false if term < currentTerm"
    /// (figure 2). The higher term in the reply makes the sender step down.
    ///
    /// The reply does not echo the heartbeat round. Rounds are numbered per term, so a sender that
    /// has since been re-elected could mistake the old round for one of its new term.
    pub(crate) fn reply_stale_term(&mut self, from: NodeId) {
        let (beat, answer) = (HeartbeatRound::default(), AppendResult::Stale);
        self.send(from, Body::AppendReply { beat, answer });
    }

    /// Handles AppendEntries (figure 2): follows the leader and appends its entries.
    pub(crate) fn on_append_entries(
        &mut self,
        at: StepContext,
        from: NodeId,
        prev: Position,
        entries: Entries,
        leader_commit: u64,
        beat: HeartbeatRound,
    ) {
        self.record_join_target(prev.index, leader_commit);
        let beat = self.record_leader_contact(at, from, beat);
        if let Some(conflict) = self.find_conflict(prev) {
            if self.backlog_is_full() {
                // Reporting the conflict would make the leader send all missing entries, which this
                // follower cannot accept yet. Send a plain acknowledgement instead, so that the
                // leader knows that the follower is alive.
                return self.acknowledge(from, true);
            }
            let answer = AppendResult::Conflict(conflict);
            return self.send(from, Body::AppendReply { beat, answer });
        }
        let heartbeat = entries.is_empty();
        if self.backlog_is_full() && !heartbeat {
            return;
        }
        let matched = prev.index + entries.len() as u64;
        self.append_missing(prev, entries);
        self.record_log_match(matched);
        // Commit no further than `matched`, the last index that this request has verified. Later
        // entries in this follower's log may differ from the leader's.
        self.commit_to(leader_commit.min(matched));
        self.acknowledge(from, heartbeat);
    }

    /// Whether so many entries are waiting to be applied or compacted that this follower drops new
    /// ones, which the leader will resend.
    ///
    /// Always false if none of the waiting entries is committed. Committing them may require
    /// further entries, so dropping those could block the follower forever.
    fn backlog_is_full(&self) -> bool {
        let is_behind = self.unapplied > self.settings.max_unapplied && self.applied < self.commit;
        is_behind || events::lacks_space(self)
    }

    /// "Reply false if log doesn't contain an entry at prevLogIndex whose term matches prevLogTerm"
    /// (figure 2). The result shows the leader where to continue.
    fn find_conflict(&self, prev: Position) -> Option<Conflict> {
        // A compacted entry cannot conflict: it is committed, so the leader has the same entry.
        if prev.index <= self.log.before().index || self.log.contains(prev) {
            return None;
        }
        let term = self.log.term_at(prev.index);
        let first = match term {
            Some(term) => self.log.first_of(term),
            None => self.log.last().index + 1,
        };
        Some(Conflict {
            prev: prev.index,
            term,
            first,
        })
    }

    /// "If an existing entry conflicts with a new one (same index but different terms), delete the
    /// existing entry and all that follow it"; "append any new entries not already in the log"
    /// (figure 2). Matching entries stay, because the request may be an old one.
    fn append_missing(&mut self, prev: Position, entries: Entries) {
        let first = prev.index + 1;
        // Compacted entries count as matching: they are committed, so the leader has them too.
        let same = |(entry, index): &(&Entry, u64)| {
            *index <= self.log.before().index || self.log.term_at(*index) == Some(entry.term)
        };
        let same = entries.iter().zip(first..).take_while(same).count();
        let new = first + same as u64;
        if same == entries.len() {
            return;
        }
        if new <= self.log.last().index {
            self.truncate(new);
        }
        self.log.append(entries.part(same..entries.len()));
        self.track_entries(new);
        self.record_log_change(LogChange::From(new));
    }

    /// Records that the log matches the leader's up to `index`.
    pub(crate) fn record_log_match(&mut self, index: u64) {
        if let Role::Follower(following) = &mut self.role {
            following.matched = following.matched.max(index);
        }
    }

    /// Tells the leader the highest index that both matches its log and is durable on this node.
    ///
    /// If further matching entries are still being written, a reply is sent when that write
    /// finishes. In that case, an immediate reply is sent as well only if `at_once` is true.
    pub(crate) fn acknowledge(&mut self, leader: NodeId, at_once: bool) {
        let durable = self.durability.log;
        let Role::Follower(following) = &mut self.role else {
            return;
        };
        let (beat, matched) = (following.round, following.matched.min(durable));
        following.reply_pending = following.matched > durable;
        // Delay the reply to new entries until they are durable, so that they need only one reply.
        // A heartbeat (`at_once`) is answered immediately.
        if following.reply_pending && !at_once {
            return;
        }
        let answer = AppendResult::Matched(matched);
        self.send(leader, Body::AppendReply { beat, answer });
    }

    /// Sends the reply that was waiting for a write to finish.
    pub(crate) fn acknowledge_written(&mut self) {
        if let Some(following) = self.role.following()
            && following.reply_pending
            && let Some(leader) = following.leader
        {
            self.acknowledge(leader, true);
        }
    }

    /// Records a message from the leader of the current term: "if AppendEntries RPC received from
    /// new leader: convert to follower" (figure 2). Panics on a second leader in the same term,
    /// which violates election safety (5.2). Returns the heartbeat round to echo in the reply.
    #[must_use = "the reply must repeat this round, which may differ from that of the request"]
    pub(crate) fn record_leader_contact(
        &mut self,
        at: StepContext,
        from: NodeId,
        beat: HeartbeatRound,
    ) -> HeartbeatRound {
        let known = self.leader();
        assert!(
            known.is_none_or(|leader| leader == from),
            "two leaders in {}: {from} and {known:?}",
            self.term()
        );
        self.become_follower(at, Some(from));
        self.reset_deadline(at);
        self.last_contact = Some(at.now);
        let beat = events::leader_message_arrived(self, at, from, beat);
        if let Role::Follower(following) = &mut self.role {
            following.round = following.round.max(beat);
        }
        self.membership.reported_removed = false;
        if known.is_none() {
            // This node has just learned who the leader is. Ask it for a read index, because any
            // pending reads were either never forwarded or were sent to a former leader.
            self.request_read_index(at);
        }
        beat
    }
}
