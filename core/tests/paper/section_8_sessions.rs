//! Client sessions (section 8; dissertation, 6.3).

use std::time::Duration;

use biglock::raft::{MAX_SESSIONS, SessionReply, SessionRequest, Sessions};
use biglock::{Time, codec};
use biglock_doubles::cluster::Cluster;
use bytes::Bytes;

/// A session table, and the commands that it has run.
#[derive(Default)]
struct Table {
    sessions: Sessions,
    ran: Vec<Vec<u8>>,
    index: u64,
    now: Time,
}

impl Table {
    fn handle(&mut self, request: &SessionRequest) -> SessionReply {
        self.index += 1;
        let ran = &mut self.ran;
        self.sessions
            .handle(self.index, self.now, request, |command| {
                ran.push(command.to_vec());
                Bytes::from(vec![ran.len() as u8])
            })
    }

    fn open(&mut self, patience: u64) -> u64 {
        let patience = Duration::from_secs(patience);
        match self.handle(&SessionRequest::Open { patience }) {
            SessionReply::Opened { session } => session,
            other => panic!("{other:?}"),
        }
    }

    fn call(&mut self, session: u64, sequence: u64, seen: u64) -> SessionReply {
        self.handle(&SessionRequest::Call {
            session,
            sequence,
            seen,
            command: Bytes::from(vec![sequence as u8]),
        })
    }
}

fn done(number: u8) -> SessionReply {
    SessionReply::Done(Bytes::from(vec![number]))
}

/// "If it receives a command whose serial number has already been executed, it responds immediately
/// without re-executing the request."
#[test]
fn a_repeated_serial_number_does_not_run_the_command_again() {
    let mut table = Table::default();
    let session = table.open(60);
    assert_eq!(table.call(session, 1, 1), done(1));
    for _ in 0..3 {
        assert_eq!(
            table.call(session, 1, 1),
            done(1),
            "a command with a known serial number is not run again: it has its first reply"
        );
    }
    assert_eq!(table.call(session, 2, 1), done(2));
    assert_eq!(table.call(session, 1, 1), done(1), "the one before too");
    assert_eq!(table.ran, [[1], [2]]);
}

/// "Clients ... assign unique serial numbers to every command": each client its own.
#[test]
fn serial_numbers_belong_to_a_session() {
    let mut table = Table::default();
    let (one, two) = (table.open(60), table.open(60));
    assert_ne!(one, two);
    assert_eq!(table.call(one, 1, 1), done(1));
    assert_eq!(table.call(two, 1, 1), done(2));
    assert_eq!(table.sessions.len(), 2);
}

/// 6.3, concurrent requests of one client: any number may be under way, in any order; "the server
/// includes the lowest sequence number for which it has not yet received a response, and the state
/// machine then discards all responses before it".
#[test]
fn replies_are_kept_until_the_client_has_seen_them() {
    let mut table = Table::default();
    let session = table.open(60);
    for sequence in [3, 1, 2] {
        table.call(session, sequence, 1);
    }
    assert_eq!(table.ran, [[3], [1], [2]]);
    assert_eq!(table.call(session, 2, 1), done(3));
    assert_eq!(table.call(session, 4, 3), done(4));
    for old in [1, 2] {
        assert_eq!(
            table.call(session, old, 1),
            SessionReply::Forgotten,
            "late, and not run again"
        );
    }
    assert_eq!(table.call(session, 3, 3), done(1), "not yet seen");
    assert_eq!(table.ran.len(), 4);
}

/// 6.3: "a server ... must agree on when to expire a client's session": by log time, which is the
/// same everywhere. Later commands of the session are not run.
#[test]
fn a_session_expires_by_log_time() {
    let mut table = Table::default();
    let session = table.open(10);
    for second in [10, 20, 30] {
        table.now = Time::ZERO + Duration::from_secs(second);
        assert!(
            matches!(table.call(session, second, 1), SessionReply::Done(_)),
            "it is used"
        );
    }
    table.now = Time::from_nanos((Time::ZERO + Duration::from_secs(40)).as_nanos() + 1);
    assert_eq!(table.call(session, 40, 1), SessionReply::Expired);
    assert_eq!(table.call(session, 30, 1), SessionReply::Expired);
    assert_eq!((table.ran.len(), table.sessions.is_empty()), (3, true));
}

/// "Returns an error" for a client without a session: its command is not run.
#[test]
fn a_command_without_a_session_is_not_run() {
    let mut table = Table::default();
    assert_eq!(table.call(7, 1, 1), SessionReply::Expired);
    let session = table.open(60);
    table.call(session, 1, 1);
    let close = SessionRequest::Close { session };
    assert_eq!(table.handle(&close), SessionReply::Closed);
    assert_eq!(table.handle(&close), SessionReply::Expired);
    assert_eq!(table.call(session, 1, 1), SessionReply::Expired);
    assert_eq!(table.ran, [[1]]);
}

/// "The state machine tracks the latest serial number processed for each client": the table is part
/// of the state, and therefore of every snapshot.
#[test]
fn the_session_table_survives_a_snapshot() {
    let mut table = Table::default();
    let session = table.open(60);
    table.call(session, 1, 1);
    table.call(session, 2, 2);
    let bytes = codec::encode(&table.sessions);
    let restored: Sessions = codec::decode(&bytes).expect("it is whole");
    assert_eq!(restored, table.sessions);
    table.sessions = restored;
    assert_eq!(table.call(session, 2, 2), done(2));
    assert_eq!(table.call(session, 1, 1), SessionReply::Forgotten);
    assert_eq!(table.ran.len(), 2);
}

/// The number of sessions is bounded: "one more ends the one that was idle for longest", the same
/// on every node.
#[test]
fn a_new_session_above_the_limit_ends_the_idlest() {
    let mut table = Table::default();
    let first = table.open(3600);
    table.now = Time::from_millis(1);
    let second = table.open(3600);
    for _ in 2..MAX_SESSIONS {
        table.now = table.now + Duration::from_nanos(1);
        table.open(3600);
    }
    assert_eq!(table.sessions.len(), MAX_SESSIONS);
    table.call(first, 1, 1);
    let last = table.open(3600);
    assert_eq!(table.sessions.len(), MAX_SESSIONS);
    assert_eq!(table.call(second, 1, 1), SessionReply::Expired);
    assert!(matches!(table.call(first, 2, 1), SessionReply::Done(_)));
    assert!(matches!(table.call(last, 1, 1), SessionReply::Done(_)));
}

/// 6.3: "the leader augments each command with its current time", which "new leaders" continue: log
/// time never decreases along the log, whichever clock it came from.
#[test]
fn log_time_never_decreases() {
    let mut cluster = Cluster::of(3);
    let (mut log, mut seen) = (Vec::new(), 0);
    for (leader, ahead) in [(1, 500), (2, 0), (3, 100), (1, 0)] {
        cluster.elect(leader);
        for _ in 0..3 {
            cluster.pass(Duration::from_millis(ahead));
            cluster.propose(leader, b"x");
            cluster.deliver_all();
        }
        log = cluster
            .raft(leader)
            .log()
            .iter()
            .map(|(_, e)| e.time)
            .collect::<Vec<Time>>();
        assert!(log.is_sorted() && log.len() > seen, "{log:?}");
        seen = log.len();
    }
    assert!(
        log[seen - 1].since(log[0]) >= Duration::from_millis(1800),
        "{log:?}"
    );
}
