//! Remembers the sessions that were evicted for the size of their replies.
//!
//! Nobody knows the size of a reply before its command has run, so a healthy client can exceed the
//! limit with one burst of commands. This record lets that client fetch the replies that it lacks,
//! and tells it which commands have never run, so that it can repeat those in a new session.
//!
//! The record is not replicated state. It never decides whether a command runs, and no snapshot
//! contains it. A node without it answers `Expired`, which is always correct.

use biglock_base::Time;

use super::table::{Session, Table};
use super::{MAX_REPLY_BYTES, MAX_SESSIONS, SessionReply};

/// Above this total size of the replies, the least recently used session is forgotten.
const MAX_BYTES: u64 = 4 * MAX_REPLY_BYTES;

#[derive(Clone, Default)]
pub(super) struct Evicted {
    table: Table,
    bytes: u64,
}

impl Evicted {
    pub(super) fn add(&mut self, id: u64, session: Session) {
        self.bytes += session.bytes();
        self.table.open(id, session);
        while (self.bytes > MAX_BYTES || self.table.len() > MAX_SESSIONS)
            && let Some(idlest) = self.table.idlest()
        {
            self.forget(idlest);
        }
    }

    pub(super) fn forget(&mut self, id: u64) {
        self.bytes -= self.table.end(id).map_or(0, |session| session.bytes());
    }

    pub(super) fn expire(&mut self, time: Time) {
        while let Some((expires, id)) = self.table.next_to_expire()
            && time > expires
        {
            self.forget(id);
        }
    }

    /// What has become of a command. `None` if its session is not remembered.
    pub(super) fn outcome(&mut self, time: Time, id: u64, sequence: u64) -> Option<SessionReply> {
        self.table.change(id, |session| {
            session.last_used = time;
            match session.reply(sequence) {
                Some(reply) => SessionReply::Done(reply.clone()),
                None if sequence < session.seen => SessionReply::Forgotten,
                None => SessionReply::Closed,
            }
        })
    }
}
