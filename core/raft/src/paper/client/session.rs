//! Client sessions (section 8; dissertation, chapter 6). They ensure that a command runs only once,
//! even if the client retries it.
//!
//! The session table is part of the replicated state. Every node builds it from the same entries in
//! the same order, so all tables are equal. A snapshot contains the table together with the state
//! machine.

mod evicted;
mod table;

use std::time::Duration;

use biglock_base::Time;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::evicted::Evicted;
use self::table::{Session, Table};
use crate::extensions::events::SessionExtensions;
use crate::primitives::Transient;

/// A request to open, use or close a client session. It is replicated as a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SessionRequest {
    /// Opens a session. The reply contains the session ID, which is this entry's index. A cluster
    /// created by a restore or by `biglock recover` adds a constant offset.
    Open {
        /// How long the session may be idle before it expires, measured by log entry timestamps.
        patience: Duration,
    },
    /// Runs a command at most once.
    Call {
        /// The session ID.
        session: u64,
        /// The command's sequence number within the session. The first can be any positive number.
        sequence: u64,
        /// The client has received the replies to all commands with a lower sequence number than
        /// this, so those replies can be dropped from the cache. A call with `seen > sequence`
        /// never runs. After an eviction, such a call asks what has become of its command.
        seen: u64,
        /// The command for the state machine.
        #[serde(deserialize_with = "biglock_base::codec::read_bytes")]
        command: Bytes,
    },
    /// Closes a session.
    Close {
        /// The session ID.
        session: u64,
    },
}

impl SessionRequest {
    /// The length of the command, in bytes. Zero if there is none.
    pub fn command_len(&self) -> usize {
        match self {
            SessionRequest::Call { command, .. } => command.len(),
            SessionRequest::Open { .. } | SessionRequest::Close { .. } => 0,
        }
    }

    /// The maximum encoded size, in bytes.
    pub fn size(&self) -> usize {
        match self {
            SessionRequest::Call { command, .. } => 48 + command.len(),
            SessionRequest::Open { .. } | SessionRequest::Close { .. } => 48,
        }
    }
}

/// The reply to a `SessionRequest`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SessionReply {
    /// The session is open.
    Opened {
        /// The session ID.
        session: u64,
    },
    /// The reply of the command. The command ran once, however often it was sent.
    Done(Bytes),
    /// The session does not exist. It has expired or was closed. It is unknown whether the command
    /// ran before that.
    Expired,
    /// The command ran, but its reply was dropped because the client had acknowledged it, or
    /// after an eviction.
    Forgotten,
    /// The session is closed. As the reply to a call with `seen > sequence`, it also means that the
    /// command has never run.
    Closed,
}

/// The maximum number of sessions. At this limit, opening a session evicts the least recently used
/// one.
pub const MAX_SESSIONS: usize = 65_536;

/// The maximum total size of the cached replies, in bytes.
///
/// Above this limit, the session with the largest replies is evicted. A client that never
/// acknowledges replies can therefore neither bloat snapshots nor evict other clients.
/// [`StateVersion::FIRST`](crate::StateVersion::FIRST) uses a different eviction rule.
pub const MAX_REPLY_BYTES: u64 = 64 << 20;

/// The session table. A clone takes constant time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Sessions {
    open: Table,
    /// A lower bound on the time at which the next session expires. Until then, requests skip the
    /// search for expired sessions.
    soonest: Time,
    /// The total size of the stored replies, in bytes.
    pub(crate) bytes: u64,
    /// Which session to evict when the cached replies exceed their size limit: the least recently
    /// used one if true, and otherwise the one with the largest replies.
    #[serde(skip)]
    pub(crate) evicts_lru: bool,
    /// The session ID that a client sees is this offset plus the log index that opened the session.
    /// The offset is nonzero only in a recovered or restored cluster.
    #[serde(skip)]
    pub(crate) offset: u64,
    /// Replicated state of Biglock's extensions. Only code in `extensions/` can access its fields.
    #[serde(skip)]
    pub(crate) ext: SessionExtensions,
    #[serde(skip)]
    evicted: Transient<Evicted>,
}

impl Sessions {
    /// Handles the request in the log entry at `index` with log time `time`. `run` executes a
    /// command on the state machine.
    pub fn handle(
        &mut self,
        index: u64,
        time: Time,
        request: &SessionRequest,
        run: impl FnOnce(&[u8]) -> Bytes,
    ) -> SessionReply {
        self.expire(time);
        self.evicted.0.expire(time);
        match request {
            SessionRequest::Open { patience } => {
                self.make_room();
                let session = Session::new(time, *patience);
                self.soonest = self.soonest.min(session.expires());
                self.open.open(index, session);
                let session = index + self.offset;
                SessionReply::Opened { session }
            }
            SessionRequest::Call {
                session,
                sequence,
                seen,
                command,
            } => {
                let reply = self.open.change(*session, |session| {
                    session.last_used = time;
                    self.bytes -= session.see(*seen);
                    if let Some(reply) = session.reply(*sequence) {
                        return SessionReply::Done(reply.clone());
                    }
                    if *sequence < session.seen {
                        return SessionReply::Forgotten;
                    }
                    let reply = run(command);
                    self.bytes += session.keep(*sequence, reply.clone());
                    SessionReply::Done(reply)
                });
                while self.bytes > MAX_REPLY_BYTES {
                    self.drop_replies();
                }
                let is_inquiry = reply.is_none() && seen > sequence;
                let outcome = is_inquiry.then(|| self.evicted.0.outcome(time, *session, *sequence));
                reply.or(outcome.flatten()).unwrap_or(SessionReply::Expired)
            }
            SessionRequest::Close { session } => {
                self.evicted.0.forget(*session);
                if self.end(*session) {
                    SessionReply::Closed
                } else {
                    SessionReply::Expired
                }
            }
        }
    }

    /// Whether a later entry with this call might run its command, given the table as of the index
    /// `applied`. If not, it never will: the command has run, or its session has ended. `session`
    /// is the ID that the client sees.
    #[doc(hidden)]
    pub fn would_run(&self, applied: u64, session: u64, sequence: u64) -> bool {
        let index = session.wrapping_sub(self.offset);
        match self.open.get(index) {
            Some(session) => sequence >= session.seen && session.reply(sequence).is_none(),
            None => index > applied,
        }
    }

    /// The number of open sessions.
    pub fn len(&self) -> usize {
        self.open.len()
    }

    /// Whether no session is open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Prepares a decoded table, which may be damaged, for the entries after index `applied`.
    ///
    /// Recomputes the total size of the replies, because no eviction could bring a false total
    /// below the limit. Returns `None` if a session's index is above `applied`, because a later
    /// entry could open that session again. The table holds plain indexes, without the offset.
    #[doc(hidden)]
    pub fn checked(mut self, applied: u64) -> Option<Sessions> {
        self.bytes = self.open.sizes().map(|(_, size)| size).sum();
        let is_possible = self.open.sizes().all(|(index, _)| index <= applied);
        is_possible.then_some(self)
    }

    /// Removes expired sessions. `time` is the timestamp of a log entry, not a local clock, so all
    /// nodes expire a session at the same entry.
    fn expire(&mut self, time: Time) {
        if time > self.soonest {
            self.soonest = loop {
                match self.open.next_to_expire() {
                    Some((expires, id)) if time > expires => {
                        self.end(id);
                    }
                    next => break next.map_or(Time::NEVER, |(expires, _)| expires),
                };
            };
        }
    }

    fn make_room(&mut self) {
        if self.open.len() >= MAX_SESSIONS
            && let Some(idlest) = self.open.idlest()
        {
            self.end(idlest);
        }
    }

    /// Evicts one session because the cached replies exceed their size limit.
    fn drop_replies(&mut self) {
        let ends = if self.evicts_lru {
            self.open.idlest()
        } else {
            self.open.largest()
        };
        if let Some(id) = ends
            && let Some(session) = self.open.end(id)
        {
            self.bytes -= session.bytes();
            self.evicted.0.add(id, session);
        }
    }

    /// Ends a session. Returns false if it does not exist.
    pub(crate) fn end(&mut self, session: u64) -> bool {
        let ended = self.open.end(session);
        self.bytes -= ended.as_ref().map_or(0, Session::bytes);
        ended.is_some()
    }
}
