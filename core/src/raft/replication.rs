//! The leader's side of log replication (5.3): sending AppendEntries and handling the replies.

use std::ops::Bound;
use std::time::Duration;

use super::{
    AppendResult, Body, Conflict, Entries, Entry, HeartbeatRound, NodeId, Position, Progress,
    ProgressState, Raft, Role, StepContext,
};

/// How long the reply to a message may take for each further short message that is in flight.
const SPACING: Duration = Duration::from_micros(200);

impl Raft {
    /// Sends all followers the entries that they may receive now.
    pub fn send_entries(&mut self) {
        self.for_each_follower(Raft::send_to);
        self.count_own_entries();
    }

    pub(super) fn for_each_follower(&mut self, act: impl Fn(&mut Raft, NodeId)) {
        let mut after = Bound::Unbounded;
        while let Some(leading) = self.role.leading()
            && let Some((&id, _)) = leading.followers.range((after, Bound::Unbounded)).next()
        {
            act(self, id);
            after = Bound::Excluded(id);
        }
    }

    /// Sends this follower the entries or snapshot chunks that it may receive now.
    pub(super) fn send_to(&mut self, to: NodeId) {
        if self.waits_for_reply(to) {
            return;
        }
        let window = self.settings.max_in_flight;
        loop {
            let last = self.log.last().index;
            let Some(follower) = self.follower(to) else {
                return;
            };
            match &follower.sending {
                ProgressState::Probing { asked: true } => return,
                ProgressState::Streaming { in_flight }
                    if in_flight.len() >= window || follower.next > last =>
                {
                    return;
                }
                ProgressState::Snapshot { .. } => return self.send_chunks(to),
                _ => {}
            }
            let probing = matches!(follower.sending, ProgressState::Probing { .. });
            self.send_append(to, false);
            if probing || self.reads_entries_for(to) {
                return;
            }
        }
    }

    /// Whether new entries wait for the next reply, to leave in one message with those that arrive
    /// until then. If each reply made room for the one or two entries that have just arrived, all
    /// messages would stay that short under load, and each costs as much as a full one.
    ///
    /// The reply must be close: the latest answered message is younger than `SPACING` for each one
    /// in flight. So a single command never waits, and neither do commands for a distant follower,
    /// nor for one that answers no more. Their next message shows whether one was lost. While the
    /// clock stands still, as in a model, nothing is known about the distance.
    fn waits_for_reply(&self, to: NodeId) -> bool {
        let Some((leading, follower)) = self.role.leading().zip(self.follower(to)) else {
            return false;
        };
        let ProgressState::Streaming { in_flight } = &follower.sending else {
            return false;
        };
        let answered = leading.now.since(follower.beat.sent_at());
        let is_close = !answered.is_zero() && answered < SPACING * in_flight.len() as u32;
        let last = self.log.last().index;
        let new = || self.log.bytes_between(follower.next - 1, last);
        // After a heartbeat without progress, a long message may be lost. The next entry shows that.
        is_close && follower.quiet == 0 && new() < self.message_payload()
    }

    /// Sends one AppendEntries that begins at `next`. If `empty` is true, it carries no entries.
    pub(super) fn send_append(&mut self, to: NodeId, empty: bool) {
        let Some(next) = self.follower(to).map(|follower| follower.next) else {
            return;
        };
        let index = next - 1;
        let Some(term) = self.log.term_at(index) else {
            return self.send_older(to, next, empty);
        };
        let entries = match empty {
            true => Entries::default(),
            false => self.log.share(next, self.message_payload()),
        };
        self.send_entries_after(to, Position { term, index }, entries);
    }

    /// Sends what a follower needs that is no longer in memory: entries that must be read first, or
    /// a snapshot.
    fn send_older(&mut self, to: NodeId, next: u64, empty: bool) {
        if self.is_on_disk(next - 1) {
            if empty {
                let known = self.known_position(next - 1);
                // A heartbeat does not wait for the disk. Every log matches at index 0. The message
                // with the term before the next entry follows, and shows whether one was lost.
                self.send_entries_after(to, known.unwrap_or_default(), Entries::default());
                if known.is_some() {
                    return;
                }
            }
            return self.read_entries_for(to, next, empty);
        }
        let stored = self.stored_length();
        let snapshot = self.snapshot.clone();
        let snapshot = snapshot.expect("the snapshot covers all entries removed from the log");
        if let Role::Leader(leading) = &mut self.role
            && let Some(follower) = leading.followers.get_mut(&to)
        {
            follower.begin_snapshot(snapshot, stored);
        }
        self.send_chunks(to);
    }

    /// Sends one AppendEntries with these entries, which follow `prev`.
    pub(super) fn send_entries_after(&mut self, to: NodeId, prev: Position, entries: Entries) {
        let (beat, commit) = (self.beat(), self.commit);
        let long = self.is_long(&entries);
        self.check_folder(to, beat, prev.index);
        let Role::Leader(leading) = &mut self.role else {
            return;
        };
        let Some(follower) = leading.followers.get_mut(&to) else {
            return;
        };
        if long {
            follower.long_message(prev.index + entries.len() as u64);
        }
        match &mut follower.sending {
            ProgressState::Probing { asked } => *asked = true,
            ProgressState::Streaming { in_flight } if !entries.is_empty() => {
                follower.next += entries.len() as u64;
                in_flight.push_back(follower.next - 1);
            }
            _ => {}
        }
        follower.told = commit.min(prev.index + entries.len() as u64);
        self.send(
            to,
            Body::AppendEntries {
                prev,
                entries,
                commit,
                beat,
            },
        );
    }

    /// Whether a message with these entries takes longer than others, so that later ones overtake
    /// it.
    fn is_long(&self, entries: &Entries) -> bool {
        let long = self.long_messages;
        let size = || entries.iter().map(Entry::size).sum::<usize>();
        long.is_some_and(|long| long.is_in_force()) && size() > self.settings.max_payload
    }

    pub(super) fn beat(&self) -> HeartbeatRound {
        let leading = self.role.leading();
        leading.map_or(HeartbeatRound::default(), |leading| HeartbeatRound {
            round: leading.round,
            sent: leading.now,
        })
    }

    pub(super) fn follower(&self, id: NodeId) -> Option<&Progress> {
        self.role.leading()?.followers.get(&id)
    }

    /// Records a reply from a follower. Returns `None` if this node does not lead, or if the sender
    /// is not one of its followers.
    pub(super) fn record_follower_contact(
        &mut self,
        at: StepContext,
        from: NodeId,
        beat: HeartbeatRound,
    ) -> Option<&mut Progress> {
        let Role::Leader(leading) = &mut self.role else {
            return None;
        };
        leading.now = at.now;
        let follower = leading.followers.get_mut(&from)?;
        follower.heard = at.now;
        follower.beat = follower.beat.max(beat);
        Some(follower)
    }

    /// Records how far a follower's log matches, and sends what it needs next.
    pub(super) fn on_append_reply(
        &mut self,
        at: StepContext,
        from: NodeId,
        beat: HeartbeatRound,
        answer: AppendResult,
    ) {
        let last = self.log.last().index;
        if let AppendResult::Conflict(conflict) = answer
            && self.has_lost_entries(from, beat, conflict)
        {
            return self.expel_folder(at, from);
        }
        let Some(follower) = self.record_follower_contact(at, from, beat) else {
            return;
        };
        match answer {
            AppendResult::Stale => return,
            AppendResult::Matched(matched) => {
                assert!(
                    matched <= last,
                    "{from} confirmed entry {matched}, but the leader's log ends at {last}"
                );
                follower.record_match(matched);
            }
            AppendResult::Conflict(conflict) => {
                if !follower.expects(conflict) {
                    return self.advance_reads(at);
                }
                let next = self.next_index_after(conflict);
                if let Role::Leader(leading) = &mut self.role
                    && let Some(follower) = leading.followers.get_mut(&from)
                {
                    follower.next = next.clamp(follower.matched + 1, last + 1);
                    follower.sending = ProgressState::Probing { asked: false };
                }
            }
        }
        if self.follower(from).is_some_and(|f| f.matched > self.commit) {
            self.advance_commit(at);
        }
        if self.registers_folders() {
            self.register_folders(at);
        }
        self.send_timeout_now_if_ready(from);
        self.send_to(from);
        self.advance_reads(at);
    }

    /// The next index to send after a conflict. From `first` to the conflict, all entries of the
    /// follower are of the conflicting term. If the leader has entries of that term before the
    /// conflict, the logs may match up to the last of them. If not, they differ from `first` on.
    fn next_index_after(&self, conflict: Conflict) -> u64 {
        let Some(term) = conflict.term else {
            return conflict.first;
        };
        let ours = self.log.last_of(term);
        match ours.term == term && ours.index < conflict.prev {
            true => ours.index + 1,
            false => conflict.first,
        }
    }
}
