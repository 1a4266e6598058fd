//! The state machine that the explored nodes replicate. Its state reflects the applied entries,
//! their order, and the replies to clients, so comparing states reveals nodes that have diverged.

use std::time::Duration;

use biglock::Outside;
use biglock::node::{Applied, Applier, ApplyResult, Job, Reply, RestoreError, StateMachine};
use biglock::raft::{
    Entry, Log, Payload, RegistryAt, SessionReply, SessionRequest, Snapshot, StateVersion,
};
use bytes::Bytes;

/// One node's copy of the replicated state machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    /// An order-dependent hash of all applied entries.
    sum: u16,
    /// The production `Applier`, which deduplicates client requests. It wraps a state machine that
    /// records each time a request is executed.
    served: Applier<Runs>,
}

/// The log indexes at which the client's only request was executed. A second index means that a
/// retry was not deduplicated, which is a violation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Runs(Vec<u64>);

impl StateMachine for Runs {
    /// Records the index of a session request. Ignores plain proposals, which are empty commands.
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        if command.is_empty() {
            return Bytes::new();
        }
        self.0.push(at.index);
        Bytes::copy_from_slice(&at.index.to_be_bytes())
    }

    fn snapshot(&mut self) -> Bytes {
        self.0
            .iter()
            .flat_map(|index| index.to_be_bytes())
            .collect()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let (all, rest) = snapshot.as_chunks();
        if !rest.is_empty() {
            return Err(RestoreError::new("it is cut off"));
        }
        self.0 = all.iter().map(|index| u64::from_be_bytes(*index)).collect();
        Ok(())
    }
}

/// The ID of the only client session. A session's ID is the index of the log entry that opened it.
pub const SESSION: u64 = 2;

/// The log payload that opens the client session. The session never expires.
pub fn open() -> Payload {
    let patience = Duration::MAX;
    Payload::Session(Box::new(SessionRequest::Open { patience }))
}

/// The log payload of the session's only request. Every retry has the same sequence number.
pub fn call() -> Payload {
    Payload::Session(Box::new(SessionRequest::Call {
        session: SESSION,
        sequence: 1,
        seen: 0,
        command: Bytes::from_static(b"!"),
    }))
}

impl Replica {
    /// The state before the first entry.
    pub fn new() -> Replica {
        Replica {
            sum: 0,
            served: Applier::new(Runs::default()),
        }
    }

    pub(super) fn version(&self) -> StateVersion {
        self.served.state_version()
    }

    pub(super) fn registry(&self) -> Option<&RegistryAt> {
        self.served.registry()
    }

    /// Applies the entries `first..=last`. Returns true if a duplicate client request was skipped.
    ///
    /// # Errors
    /// If the session's request is executed twice, or gets a wrong reply.
    pub fn apply(&mut self, log: &Log, first: u64, last: u64) -> Result<bool, String> {
        let entries = log.share_until(first, last, usize::MAX);
        for entry in &entries {
            self.sum = self.sum.wrapping_mul(251).wrapping_add(word(entry));
        }
        let before = self.served.machine().0.len();
        let outside = Outside::claim("apply");
        let done = self.served.run(&outside, Job::Apply { first, entries });
        let ApplyResult::Applied { replies, .. } = done else {
            return Err("the entries were not applied".into());
        };
        let runs = &self.served.machine().0;
        if let [one, two, ..] = runs[..] {
            return Err(format!(
                "a request of one number was run as entry {one}, and again as entry {two} (section 8)"
            ));
        }
        let mut calls = 0;
        for (_, reply) in replies {
            let Reply::Session(reply) = reply else {
                continue;
            };
            match reply {
                SessionReply::Opened { session: SESSION } => continue,
                SessionReply::Done(bytes)
                    if runs.iter().any(|run| bytes[..] == run.to_be_bytes()) => {}
                other => return Err(format!("a request that was run is answered with {other:?}")),
            }
            calls += 1;
        }
        Ok(calls > runs.len() - before)
    }

    /// Serialises this state into a snapshot, taking the metadata from `head`. The data is a hash
    /// of the applied entries, followed by the session state if there is any. The hash is two bytes
    /// long, the minimum that lets a snapshot be split into two messages.
    pub fn save(&mut self, head: Snapshot) -> Snapshot {
        let mut data = self.sum.to_be_bytes().to_vec();
        let outside = Outside::claim("apply");
        let job = Job::Snapshot {
            last: head.last,
            time: head.time,
            members: head.members.clone(),
        };
        if self.served != Applier::new(Runs::default())
            && let ApplyResult::Taken(taken) = self.served.run(&outside, job)
        {
            data.extend_from_slice(&taken.data);
        }
        Snapshot {
            data: data.into(),
            ..head
        }
    }

    /// Reads the state from a snapshot.
    ///
    /// # Errors
    /// If the snapshot was not written by [`Replica::save`].
    pub fn restore(snapshot: &Snapshot) -> Result<Replica, String> {
        let mut new = Replica::new();
        let (sum, served) = snapshot
            .data
            .split_first_chunk()
            .ok_or("a snapshot has less than was saved")?;
        new.sum = u16::from_be_bytes(*sum);
        if served.is_empty() {
            return Ok(new);
        }
        let served = Snapshot {
            data: Bytes::copy_from_slice(served),
            ..snapshot.clone()
        };
        let outside = Outside::claim("apply");
        match new.served.run(&outside, Job::Restore(served)) {
            ApplyResult::Restored(_) => Ok(new),
            other => Err(format!(
                "a snapshot that was saved is not restored: {other:?}"
            )),
        }
    }
}

impl Default for Replica {
    fn default() -> Replica {
        Replica::new()
    }
}

fn word(entry: &Entry) -> u16 {
    let word = match &entry.payload {
        Payload::Noop => 1,
        Payload::Command(_) => 2,
        Payload::Session(_) => 3,
        Payload::Members(members) => 4 + members.len() as u16,
        Payload::StateVersion(_) => 15,
        Payload::Registry(_) => 14,
    };
    word + 16 * entry.term.0 as u16
}
