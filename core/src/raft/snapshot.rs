//! Snapshots (section 7): a stored state replaces the log entries that led to it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Body, Entries, HeartbeatRound, LeaderState, Log, Members, NodeId, Position, Progress,
    ProgressState, Raft, Role, StepContext,
};
use crate::Time;

/// The state after an entry, with the metadata that Raft needs in place of the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Snapshot {
    /// The position of the last entry that it covers: "the last included index and term" (section
    /// 7).
    pub last: Position,
    /// The log time of that entry.
    pub time: Time,
    /// "The latest configuration in the log as of last included index" (section 7).
    pub members: Members,
    /// The encoded session table and state machine.
    pub data: Bytes,
}

/// The metadata of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotHead {
    /// The position of the last entry that it covers.
    pub last: Position,
    /// The log time of that entry.
    pub time: Time,
    /// The members at that entry.
    pub members: Members,
    /// The length of the encoded state, in bytes.
    pub length: u64,
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Chunk {
    /// Identifies the snapshot: the position of the last entry that it covers.
    pub last: Position,
    /// The metadata. Only the first chunk has it.
    pub head: Option<SnapshotHead>,
    /// The offset of this chunk in the encoded state, in bytes.
    pub offset: u64,
    /// The data of this chunk.
    pub bytes: Bytes,
}

/// After this many replies without progress, a chunk is considered lost.
const REPLIES_UNTIL_LOST: u8 = 3;

/// A partially received snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Incoming {
    head: SnapshotHead,
    data: Vec<u8>,
}

impl Incoming {
    /// The number of received bytes, and the length of the snapshot.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.data.len() as u64, self.head.length)
    }
}

impl Raft {
    /// The latest snapshot.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_ref()
    }

    /// Whether the log has grown enough since the last snapshot to take another one.
    pub fn wants_snapshot(&self) -> bool {
        let last = self.snapshot.as_ref().map_or(0, |s| s.last.index);
        if let Some(length) = self.stored_length() {
            let enough = self.log_limit(last, length);
            return self.knows_members()
                && self.applied > last
                && self.bytes_since_snapshot() >= enough;
        }
        // While a follower receives a snapshot, it falls behind. If a new snapshot removed the
        // entries in between, the follower would need that one too. So the limit is higher for now.
        let sends = || {
            self.role
                .leading()
                .is_some_and(LeaderState::sends_snapshots)
        };
        let (bytes, enough) = (self.bytes_since_snapshot(), self.settings.snapshot_every);
        let is_due = bytes >= enough && (bytes >= enough.saturating_mul(4) || !sends());
        is_due && self.knows_members() && self.applied > last
    }

    /// Whether a snapshot taken now would include the members. A node that joins a cluster does not
    /// know them before it applies the entry that adds it.
    pub fn knows_members(&self) -> bool {
        !self.members_at(self.applied).is_empty()
    }

    /// The size of the log at which a node with stored snapshots takes the next one. It grows with
    /// the snapshot, so the cost per command stays the same however large the state is
    /// (dissertation, 5.1.2). It differs from node to node and from time to time, so that the nodes
    /// of a cluster do not all write their state at once.
    fn log_limit(&self, last: u64, length: u64) -> usize {
        // The files of the log are a little longer than its entries.
        let length = usize::try_from(length - length / 8).unwrap_or(usize::MAX);
        let least = self.settings.snapshot_every.max(length);
        let mixed = (self.id().0 ^ last.rotate_left(32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        // Up to a quarter more.
        least.saturating_add(least / 1024 * (mixed >> 56) as usize)
    }

    pub(super) fn bytes_since_snapshot(&self) -> usize {
        // Entries that are not yet applied would not be covered.
        let here = self
            .log
            .bytes()
            .saturating_sub(self.kept_bytes + self.unapplied);
        here + self.left_bytes()
    }

    /// Begins a stored snapshot of the applied state, and returns its metadata. The length is not
    /// known yet. [`Raft::compact_stored`] ends it.
    pub fn begin_snapshot(&mut self) -> Option<SnapshotHead> {
        let (last, time, members) = self.snapshot_head(self.applied)?;
        self.snapshot_begins();
        Some(SnapshotHead {
            last,
            time,
            members,
            length: 0,
        })
    }

    /// The metadata of a snapshot that covers the entries up to `index`. `None` if that entry is no
    /// longer in memory or not yet applied.
    pub fn snapshot_head(&self, index: u64) -> Option<(Position, Time, Members)> {
        let last = Position {
            term: self.log.term_at(index)?,
            index,
        };
        let time = self.log.get(index)?.time;
        (index <= self.applied).then(|| (last, time, self.members_at(index).clone()))
    }

    /// Installs a snapshot that this node has taken, and removes the covered entries from the log.
    /// The last few stay for followers that lag. Returns false, and does nothing, if there is a
    /// later snapshot.
    pub fn compact(&mut self, snapshot: Snapshot) -> bool {
        let last = snapshot.last;
        if self.snapshot.as_ref().is_some_and(|s| s.last >= last) {
            return false;
        }
        assert!(
            last.index <= self.applied && self.log.contains(last),
            "a snapshot covers only applied entries, and {last:?} is not applied"
        );
        // Entries that a follower needs stay as long as they are shorter than another snapshot.
        let shorter = self.log.first_within(snapshot.data.len()).saturating_sub(1);
        let reached = self.reached_by_live();
        let needed = reached.map_or(last.index, |reached| reached.max(shorter));
        self.take_snapshot(snapshot);
        let trailing = last.index.saturating_sub(self.settings.keep_entries);
        self.compact_to(trailing.min(needed));
        self.kept_bytes = self.log.bytes_until(last.index);
        true
    }

    /// The first index that a follower has reached, or will reach with the snapshot that it
    /// receives. Followers that do not reply, or have confirmed nothing, do not count.
    fn reached_by_live(&self) -> Option<u64> {
        let leading = self.role.leading()?;
        let patience = self.settings.patience();
        let live = leading.followers.values();
        let live = live.filter(|follower| leading.now < follower.heard + patience);
        let reached = live.map(|follower| match &follower.sending {
            ProgressState::Snapshot { snapshot, .. } => snapshot.last.index,
            _ => follower.matched,
        });
        reached.filter(|reached| *reached > 0).min()
    }

    /// Entries that left the log. Dropping them may take long.
    pub fn take_discarded(&mut self) -> Vec<Entries> {
        self.discarded.take()
    }

    pub(super) fn take_snapshot(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
        self.durability.snapshot_changed();
    }

    /// Sends snapshot chunks to this follower, as many as may be in flight.
    pub(super) fn send_chunks(&mut self, to: NodeId) {
        let (beat, limit) = (self.beat(), self.message_payload() as u64);
        let many = self.settings.max_in_flight as u64;
        let mut chunks = Vec::new();
        if let Role::Leader(leading) = &mut self.role
            && let Some(follower) = leading.followers.get_mut(&to)
            && let ProgressState::Snapshot {
                snapshot,
                stored,
                acked,
                sent,
                silent,
                ..
            } = &mut follower.sending
        {
            let length = stored.unwrap_or(snapshot.data.len() as u64);
            // A follower that does not answer may be down. It gets one chunk at a time.
            let window = if *silent { 1 } else { limit * many };
            while sent.is_none_or(|sent| sent < length && sent < *acked + window) {
                let offset = sent.unwrap_or(0);
                let head = sent.is_none().then(|| SnapshotHead {
                    last: snapshot.last,
                    time: snapshot.time,
                    members: snapshot.members.clone(),
                    length,
                });
                let room =
                    limit.saturating_sub(head.as_ref().map_or(0, |h| h.members.size() as u64 + 64));
                let end = length.min(offset + room.max(1));
                let (bytes, unread) = match stored {
                    Some(_) => (Bytes::new(), (end - offset) as usize),
                    None => (snapshot.data.slice(offset as usize..end as usize), 0),
                };
                let last = snapshot.last;
                let chunk = Chunk {
                    last,
                    head,
                    offset,
                    bytes,
                };
                chunks.push((chunk, unread));
                *sent = Some(end);
            }
        }
        for (chunk, unread) in chunks {
            match unread {
                0 => self.send(to, Body::InstallSnapshot { chunk, beat }),
                _ => self.send_piece(to, chunk, beat, unread),
            }
        }
    }

    /// Called once per heartbeat, so that unanswered chunks are sent again.
    pub(super) fn resend_snapshots(&mut self) {
        let (latest, stored) = (self.snapshot.as_ref(), self.stored_length());
        if let Role::Leader(leading) = &mut self.role {
            for follower in leading.followers.values_mut() {
                follower.resend_chunks(latest, stored);
            }
        }
    }

    /// Sends a chunk without data as a heartbeat to a follower that receives a snapshot.
    pub(super) fn send_empty_chunk(&mut self, to: NodeId) {
        let beat = self.beat();
        if let Some(Progress {
            sending: ProgressState::Snapshot {
                snapshot, acked, ..
            },
            ..
        }) = self.follower(to)
        {
            let chunk = Chunk {
                last: snapshot.last,
                head: None,
                offset: *acked,
                bytes: Bytes::new(),
            };
            self.send(to, Body::InstallSnapshot { chunk, beat });
        }
    }

    /// Handles a piece of the leader's snapshot (InstallSnapshot, figure 13).
    pub(super) fn on_install_snapshot(
        &mut self,
        at: StepContext,
        from: NodeId,
        chunk: Chunk,
        beat: HeartbeatRound,
    ) {
        let beat = self.record_leader_contact(at, from, beat);
        let last = chunk.last;
        if last.index <= self.commit {
            // The snapshot adds nothing: this node has already committed these entries.
            self.incoming
                .take_if(|incoming| incoming.head.last.index <= self.commit);
            self.record_log_match(last.index);
            return self.acknowledge(from, true);
        }
        if self.stores_snapshots() {
            return self.receive_piece(from, chunk, beat);
        }
        // A leader's snapshots only advance, so an earlier one belongs to a late message.
        if let Some(head) = chunk.head
            && self
                .incoming
                .as_ref()
                .is_none_or(|i| i.head.last < head.last)
        {
            self.incoming = Some(Incoming {
                head,
                data: Vec::new(),
            });
        }
        let mut received = 0;
        if let Some(incoming) = self.incoming.as_mut().filter(|i| i.head.last == last) {
            // Only the next chunk is accepted. Later ones are sent again.
            if chunk.offset == incoming.data.len() as u64 {
                incoming.data.extend_from_slice(&chunk.bytes);
            }
            received = incoming.data.len() as u64;
            if received >= incoming.head.length {
                let Incoming { head, data } = self.incoming.take().expect("checked above");
                self.install(Snapshot {
                    last,
                    time: head.time,
                    members: head.members,
                    data: data.into(),
                });
                self.record_log_match(last.index);
                // The reply is sent when the snapshot is durable.
                return self.acknowledge(from, false);
            }
        }
        self.send(
            from,
            Body::SnapshotReply {
                last,
                received,
                beat,
            },
        );
    }

    /// "If existing log entry has same index and term as snapshot's last included entry, retain log
    /// entries following it and reply; else discard the entire log" (figure 13).
    pub(super) fn install(&mut self, snapshot: Snapshot) {
        let last = snapshot.last;
        if self.log.contains(last) {
            self.compact_to(last.index);
            // A node that joins may have these entries, and no members: only earlier entries or the
            // snapshot name them.
            if self.configs[0].1 != snapshot.members {
                self.configs[0] = (last.index, snapshot.members.clone());
            }
        } else {
            let old = std::mem::replace(&mut self.log, Log::after(last, snapshot.time));
            self.discarded.add(old.into_entries());
            self.identities.truncate(0);
            self.durability.log_replaced(last.index + 1);
            self.configs = vec![(last.index, snapshot.members.clone())];
        }
        self.unapplied = self.log.bytes();
        self.kept_bytes = 0;
        self.log_installed(last.index);
        self.commit = self.commit.max(last.index);
        self.commit_registry();
        self.take_snapshot(snapshot);
    }

    /// Records how much of a snapshot a follower has, and sends the next pieces.
    pub(super) fn on_snapshot_reply(
        &mut self,
        at: StepContext,
        from: NodeId,
        of: Position,
        received: u64,
        beat: HeartbeatRound,
    ) {
        let Some(follower) = self.record_follower_contact(at, from, beat) else {
            return;
        };
        if let ProgressState::Snapshot {
            snapshot,
            acked,
            sent,
            silent,
            repeated,
            ..
        } = &mut follower.sending
            && snapshot.last == of
        {
            if received > *acked {
                (*acked, *silent, *repeated) = (received, false, 0);
                *sent = sent.map(|sent| sent.max(received));
            } else if received == *acked {
                // Chunks arrive, but not the next one. After one or two replies it may only be
                // delayed. After more it is lost.
                *repeated = (*repeated).min(REPLIES_UNTIL_LOST) + 1;
                if *repeated == REPLIES_UNTIL_LOST {
                    *sent = Some(received).filter(|&sent| sent > 0);
                }
            } else if received == 0 || *silent {
                // The follower has lost the data that it had: it was restarted.
                *acked = received;
                *sent = Some(received).filter(|&sent| sent > 0);
            }
            self.send_chunks(from);
        }
        self.advance_reads(at);
    }
}

impl LeaderState {
    /// Whether a snapshot is being sent to any follower.
    pub fn sends_snapshots(&self) -> bool {
        let sends = |f: &Progress| matches!(f.sending, ProgressState::Snapshot { .. });
        self.followers.values().any(sends)
    }
}
