//! The table of open sessions, with indexes for expiry and eviction.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::time::Duration;

use biglock_base::Time;
use biglock_base::cow_map::CowMap;
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

use crate::primitives::Transient;

/// The open sessions, by ID. No request scans the whole table, so requests stay cheap however many
/// sessions are open. Cloning the table for a snapshot takes constant time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Deserialize)]
#[serde(from = "CowMap<u64, Session>")]
pub(crate) struct Table {
    sessions: CowMap<u64, Session>,
    order: Transient<Order>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Session {
    /// The timestamp of the log entry with the session's latest request.
    pub(crate) last_used: Time,
    #[serde(rename = "patience")]
    timeout: Duration,
    /// The client has received the replies to all commands with a lower sequence number than this.
    pub(crate) seen: u64,
    /// The cached replies by sequence number, kept in case the client retries a command.
    replies: CowMap<u64, Bytes>,
    /// The total size of the cached replies, in bytes.
    #[serde(skip)]
    bytes: Transient<u64>,
}

/// Sorted indexes for finding the next session to expire or evict. Each key ends with the session
/// ID, so the lowest ID wins a tie.
#[derive(Clone, Default)]
struct Order {
    by_expiry: CowMap<(Time, u64), ()>,
    by_last_use: CowMap<(Time, u64), ()>,
    /// Sessions by the size of their cached replies, largest first, then least recently used first.
    by_size: CowMap<(Reverse<u64>, Time, u64), ()>,
}

impl Table {
    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Session> {
        self.sessions.get(&id)
    }

    pub(crate) fn open(&mut self, id: u64, session: Session) {
        self.order.0.add(id, &session);
        let replaced = self.sessions.insert(id, session);
        assert!(replaced.is_none(), "session {id} was already open");
    }

    /// Calls `by` on the session `id` and updates the indexes. `None` if the session is not open.
    pub(crate) fn change<R>(&mut self, id: u64, by: impl FnOnce(&mut Session) -> R) -> Option<R> {
        let session = self.sessions.get_mut(&id)?;
        self.order.0.remove(id, session);
        let result = by(session);
        self.order.0.add(id, session);
        Some(result)
    }

    /// Ends a session and returns it, if it is open.
    pub(crate) fn end(&mut self, id: u64) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.order.0.remove(id, &session);
        Some(session)
    }

    /// The ID of each session, and the size of its replies in bytes.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = (u64, u64)> {
        let sessions = self.sessions.iter();
        sessions.map(|(&id, session)| (id, session.bytes.0))
    }

    /// The session that expires first, and when.
    pub(crate) fn next_to_expire(&self) -> Option<(Time, u64)> {
        self.order.0.by_expiry.first().map(|(&next, ())| next)
    }

    /// The session whose last request is the oldest.
    pub(crate) fn idlest(&self) -> Option<u64> {
        let first = self.order.0.by_last_use.first();
        first.map(|(&(_, id), ())| id)
    }

    /// The session with the largest stored replies.
    pub(crate) fn largest(&self) -> Option<u64> {
        let first = self.order.0.by_size.first();
        first.map(|(&(_, _, id), ())| id)
    }
}

impl From<CowMap<u64, Session>> for Table {
    fn from(sessions: CowMap<u64, Session>) -> Table {
        let mut table = Table::default();
        for (&id, session) in sessions.iter() {
            let mut session = session.clone();
            session.bytes.0 = session.replies.iter().map(|(_, reply)| size(reply)).sum();
            table.open(id, session);
        }
        table
    }
}

impl Serialize for Table {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.sessions.serialize(to)
    }
}

impl Order {
    fn add(&mut self, id: u64, session: &Session) {
        self.by_expiry.insert((session.expires(), id), ());
        self.by_last_use.insert((session.last_used, id), ());
        self.by_size.insert(session.by_size(id), ());
    }

    fn remove(&mut self, id: u64, session: &Session) {
        self.by_expiry.remove(&(session.expires(), id));
        self.by_last_use.remove(&(session.last_used, id));
        self.by_size.remove(&session.by_size(id));
    }
}

impl Session {
    pub(crate) fn new(time: Time, timeout: Duration) -> Session {
        Session {
            last_used: time,
            timeout,
            seen: 1,
            replies: CowMap::default(),
            bytes: Transient(0),
        }
    }

    pub(crate) fn expires(&self) -> Time {
        self.last_used + self.timeout
    }

    /// The total size of the cached replies.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.0
    }

    pub(crate) fn reply(&self, sequence: u64) -> Option<&Bytes> {
        self.replies.get(&sequence)
    }

    /// Stores a reply. Returns its size in bytes.
    pub(crate) fn keep(&mut self, sequence: u64, reply: Bytes) -> u64 {
        let more = size(&reply);
        self.replies.insert(sequence, reply);
        self.bytes.0 += more;
        more
    }

    /// Drops the cached replies with sequence numbers below `seen`, which the client has
    /// acknowledged. Returns the number of bytes freed.
    pub(crate) fn see(&mut self, seen: u64) -> u64 {
        self.seen = self.seen.max(seen);
        let mut less = 0;
        while let Some((&sequence, reply)) = self.replies.first()
            && sequence < self.seen
        {
            less += size(reply);
            self.replies.remove(&sequence);
        }
        self.bytes.0 -= less;
        less
    }

    /// Empties the replies that are longer than `limit`. Returns their sequence numbers, in order.
    pub(crate) fn empty_replies_above(&mut self, limit: usize) -> Vec<u64> {
        let large = self.replies.iter().filter(|(_, reply)| reply.len() > limit);
        let large = Vec::from_iter(large.map(|(&sequence, _)| sequence));
        for &sequence in &large {
            let former = self.replies.insert(sequence, Bytes::new());
            self.bytes.0 -= former.map_or(0, |reply| reply.len() as u64);
        }
        large
    }

    fn by_size(&self, id: u64) -> (Reverse<u64>, Time, u64) {
        (Reverse(self.bytes.0), self.last_used, id)
    }
}

/// The size of a reply in the table, in bytes.
fn size(reply: &Bytes) -> u64 {
    16 + reply.len() as u64
}
