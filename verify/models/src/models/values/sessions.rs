//! Models of the client session table. A replica that was restored from a snapshot must make the
//! same decisions as the other replicas.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use biglock::node::{Applier, Reply};
use biglock::raft::{MAX_REPLY_BYTES, StateVersion};
use biglock::{Applied, Payload, RestoreError, SessionReply, SessionRequest, StateMachine};
use bytes::Bytes;

use super::{SEQUENTIAL, apply, restore, snapshot_of};
use crate::harness::Model;
use crate::world::World;

pub const MODELS: &[Model] = &[
    Model {
        name: "values-sessions",
        property: "after any four requests, sessions reply as a reference does, also when restored",
        goals: &["expired", "forgotten"],
        body: any_requests,
        ..SEQUENTIAL
    },
    Model {
        name: "values-session-replies",
        property: "above the limit of the replies, and only there, the right sessions end",
        goals: &["all stay", "one ends"],
        body: reply_bytes,
        ..SEQUENTIAL
    },
];

/// The bytes that each stored reply counts against `MAX_REPLY_BYTES` in addition to its own length.
const OVERHEAD: u64 = 16;

/// A state machine that counts the commands it applies. Each command encodes its reply's length.
#[derive(Clone, Default)]
struct Counter(u64);

fn number(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(bytes.try_into().expect("a number"))
}

fn zeros(length: u64) -> Bytes {
    static ZEROS: LazyLock<Bytes> = LazyLock::new(|| vec![0; MAX_REPLY_BYTES as usize].into());
    ZEROS.slice(..length as usize)
}

impl StateMachine for Counter {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        self.0 += 1;
        zeros(number(command))
    }

    fn snapshot(&mut self) -> Bytes {
        self.0.to_be_bytes().to_vec().into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0 = number(snapshot);
        Ok(())
    }
}

fn open(millis: u64) -> SessionRequest {
    let patience = Duration::from_millis(millis);
    SessionRequest::Open { patience }
}

fn call(session: u64, sequence: u64, seen: u64, length: u64) -> SessionRequest {
    SessionRequest::Call {
        session,
        sequence,
        seen,
        command: length.to_be_bytes().to_vec().into(),
    }
}

/// The production session table (inside `Applier`), with the last applied entry's index and time.
#[derive(Clone)]
struct Replica {
    applier: Applier<Counter>,
    index: u64,
    now: u64,
}

impl Replica {
    fn new(version: StateVersion) -> Replica {
        let mut applier = Applier::new(Counter::default());
        apply(&mut applier, (0, 0), Payload::StateVersion(version));
        Replica {
            applier,
            index: 0,
            now: 0,
        }
    }

    fn handle(&mut self, after: u64, request: &SessionRequest) -> SessionReply {
        (self.index, self.now) = (self.index + 1, self.now + after);
        let payload = Payload::Session(request.clone().into());
        match apply(&mut self.applier, (self.index, self.now), payload) {
            Some(Reply::Session(reply)) => reply,
            _ => panic!("{request:?} gets no reply of a session"),
        }
    }

    fn restored(&mut self) -> Replica {
        let (mut applier, is_file) = (Applier::new(Counter::default()), self.index % 2 == 1);
        let is_accepted = restore(&mut applier, snapshot_of(&mut self.applier), is_file);
        assert!(is_accepted, "a correct snapshot is refused");
        Replica { applier, ..*self }
    }

    /// Returns the sessions among `ids` that are still open.
    fn open_among(&self, ids: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let close = |session| self.clone().handle(0, &SessionRequest::Close { session });
        let is_open = |id: &u64| close(*id) == SessionReply::Closed;
        ids.into_iter().filter(is_open).collect()
    }
}

#[derive(Clone, Default)]
struct Session {
    used: u64,
    timeout: u64,
    seen: u64,
    /// The length of each stored reply, by sequence number.
    replies: BTreeMap<u64, u64>,
}

/// A reference implementation of the documented session rules, without the count and size limits.
#[derive(Clone, Default)]
struct Reference {
    open: BTreeMap<u64, Session>,
    runs: u64,
}

impl Reference {
    fn handle(&mut self, index: u64, now: u64, request: &SessionRequest) -> SessionReply {
        self.open
            .retain(|_, session| now <= session.used + session.timeout);
        match request {
            SessionRequest::Open { patience } => {
                let new = self.open.entry(index).or_default();
                (new.used, new.timeout) = (now, patience.as_millis() as u64);
                SessionReply::Opened { session: index }
            }
            SessionRequest::Close { session } => match self.open.remove(session) {
                Some(_) => SessionReply::Closed,
                None => SessionReply::Expired,
            },
            SessionRequest::Call {
                session,
                sequence,
                seen,
                command,
            } => {
                let Some(session) = self.open.get_mut(session) else {
                    return SessionReply::Expired;
                };
                (session.used, session.seen) = (now, session.seen.max(*seen));
                if *sequence < session.seen {
                    return SessionReply::Forgotten;
                }
                let length = session.replies.entry(*sequence).or_insert_with(|| {
                    self.runs += 1;
                    number(command)
                });
                SessionReply::Done(zeros(*length))
            }
        }
    }
}

fn any_requests(world: &World) {
    world.explore();
    let (mut replica, mut reference) = (Replica::new(StateVersion::LATEST), Reference::default());
    replica.handle(0, &open(3));
    reference.handle(1, 0, &open(3));
    continue_with_any(world, &replica, &reference, 4);
}

fn continue_with_any(world: &World, replica: &Replica, reference: &Reference, more: u64) {
    let requests = [
        open(1),
        call(1, 1, 1, more),
        call(1, 2, 1, more),
        call(1, 2, 2, more),
        call(2, 1, 1, more),
        SessionRequest::Close { session: 1 },
    ];
    let replicas = [replica.clone(), replica.clone().restored()];
    for (request, after) in requests
        .iter()
        .flat_map(|request| [(request, 1), (request, 2)])
    {
        let (mut replicas, mut reference) = (replicas.clone(), reference.clone());
        let expected = reference.handle(replica.index + 1, replica.now + after, request);
        for replica in &mut replicas {
            let found = (replica.handle(after, request), replica.applier.machine().0);
            assert_eq!(found, (expected.clone(), reference.runs), "{request:?}");
        }
        match expected {
            SessionReply::Expired => world.reached("expired"),
            SessionReply::Forgotten => world.reached("forgotten"),
            _ => {}
        }
        if more > 1 {
            continue_with_any(world, &replicas[more as usize % 2], &reference, more - 1);
        }
    }
}

fn reply_bytes(world: &World) {
    let version = world.choose([1, 2, StateVersion::LATEST.0].map(StateVersion));
    world.explore();
    let mut replica = Replica::new(version);
    for _ in 1..=5 {
        replica.handle(1, &open(1000));
    }
    // Sessions 5, 2 and 1 each get a large reply, but only session 1's reply still counts against
    // the limit at the end. By then, session 5 is closed and session 2 has acknowledged its reply.
    let large = MAX_REPLY_BYTES / 8 * 5;
    for request in [
        call(5, 1, 1, large),
        SessionRequest::Close { session: 5 },
        call(2, 1, 1, large),
        call(2, 2, 2, 100),
        call(3, 1, 1, 100),
        call(1, 1, 1, large),
    ] {
        replica.handle(1, &request);
    }
    let room = MAX_REPLY_BYTES - large - 200 - 4 * OVERHEAD;
    for replica in [replica.restored(), replica] {
        for length in [room - 1, room, room + 1, room + 100 + OVERHEAD + 1] {
            let mut replica = replica.clone();
            replica.handle(1, &call(4, 1, 1, length));
            let expected: &[u64] = match version {
                _ if length <= room => &[1, 2, 3, 4],
                StateVersion::FIRST if length == room + 1 => &[1, 3, 4],
                StateVersion::FIRST => &[1, 4],
                _ => &[2, 3, 4],
            };
            assert_eq!(replica.open_among(1..=5), expected, "the open sessions");
            world.reached(["all stay", "one ends"][usize::from(length > room)]);
        }
    }
}
