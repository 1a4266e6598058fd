//! Remembers the sessions that were evicted for the size of their replies.
//!
//! Nobody knows the size of a reply before its command has run, so a healthy client can exceed the
//! limit with one burst of commands. This record lets that client fetch the replies that it lacks,
//! and tells it which commands have never run, so that it can repeat those in a new session.
//!
//! Any number of clients can do that at once, so the record needs a limit too. Beyond it, sessions
//! lose only their large replies, which leaves the outcome of their other commands known.
//!
//! The record is not replicated state. It never decides whether a command runs, and no snapshot
//! contains it. A node without it answers `Expired`, which is always correct.

use biglock_base::Time;
use biglock_base::cow_map::CowMap;

use super::table::{Session, Table};
use super::{MAX_REPLY_BYTES, MAX_SESSIONS, SessionReply};

/// Above this total size of their replies, the least recently used sessions lose the large ones.
const MAX_WHOLE_BYTES: u64 = 4 * MAX_REPLY_BYTES;

/// Above this total size of the replies that are left, the least recently used session is
/// forgotten.
const MAX_TRIMMED_BYTES: u64 = MAX_REPLY_BYTES / 4;

/// A reply is large if it has more bytes than this.
const LARGE_REPLY: usize = 4 << 10;

#[derive(Clone, Default)]
pub(super) struct Evicted {
    whole: Kept,
    /// The sessions whose large replies have been emptied.
    trimmed: Kept,
}

#[derive(Clone, Default)]
struct Kept {
    table: Table,
    bytes: u64,
    /// By session, the sorted sequence numbers of the replies that have been emptied.
    emptied: CowMap<u64, Vec<u64>>,
}

impl Evicted {
    pub(super) fn add(&mut self, id: u64, session: Session) {
        self.whole.add(id, session, Vec::new());
        while let Some((id, mut session)) = self.whole.take_excess(MAX_WHOLE_BYTES) {
            let emptied = session.empty_replies_above(LARGE_REPLY);
            self.trimmed.add(id, session, emptied);
        }
        while self.trimmed.take_excess(MAX_TRIMMED_BYTES).is_some() {}
    }

    pub(super) fn forget(&mut self, id: u64) {
        self.whole.take(id);
        self.trimmed.take(id);
    }

    pub(super) fn expire(&mut self, time: Time) {
        for kept in [&mut self.whole, &mut self.trimmed] {
            while let Some((expires, id)) = kept.table.next_to_expire()
                && time > expires
            {
                kept.take(id);
            }
        }
    }

    /// What has become of a command. `None` if its session is not remembered.
    pub(super) fn outcome(&mut self, time: Time, id: u64, sequence: u64) -> Option<SessionReply> {
        (self.whole.outcome(time, id, sequence))
            .or_else(|| self.trimmed.outcome(time, id, sequence))
    }
}

impl Kept {
    fn add(&mut self, id: u64, session: Session, emptied: Vec<u64>) {
        self.bytes += session.bytes();
        self.table.open(id, session);
        self.emptied.insert(id, emptied);
    }

    fn take(&mut self, id: u64) -> Option<Session> {
        let session = self.table.end(id)?;
        self.bytes -= session.bytes();
        self.emptied.remove(&id);
        Some(session)
    }

    /// Removes the least recently used session, if there are too many bytes or sessions.
    fn take_excess(&mut self, max_bytes: u64) -> Option<(u64, Session)> {
        let is_full = self.bytes > max_bytes || self.table.len() > MAX_SESSIONS;
        let id = self.table.idlest().filter(|_| is_full)?;
        Some((id, self.take(id)?))
    }

    fn outcome(&mut self, time: Time, id: u64, sequence: u64) -> Option<SessionReply> {
        let is_emptied = self.emptied.get(&id)?.binary_search(&sequence).is_ok();
        self.table.change(id, |session| {
            session.last_used = time;
            match session.reply(sequence) {
                Some(reply) if !is_emptied => SessionReply::Done(reply.clone()),
                None if sequence >= session.seen => SessionReply::Closed,
                _ => SessionReply::Forgotten,
            }
        })
    }
}
