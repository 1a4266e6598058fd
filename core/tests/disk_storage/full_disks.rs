//! A cluster whose disks fill up. Each row of the table is a test.
//!
//! | disks without space | situation | a user sees |
//! |---|---|---|
//! | all | the cluster has filled them | writes that add data are refused; all else works |
//! | all | data is then deleted, even if others have taken the reserve | writes resume |
//! | none, one, two or all | the leader's or the followers' | a refusal only from two on |
//! | one | it runs out completely | every write succeeds |
//! | one | another voter is down | a refusal, which keeps the full node running |
//! | all, but for the log | the writes only replace values | no refusal |
//! | the followers' | a burst between two checks of the disks | no node stops |
//! | the followers' | a new leader | it accepts nothing before it knows |
//! | all | a resent command that has run | its reply, from any leader |
//! | all, and then none | a late duplicate of a refused command | it does not run |
//! | all | an early snapshot does not fit | retries only after a command, at a bounded rate |
//! | one | the state is slow to encode | snapshots take at most a tenth of the time |
//! | one | the others accept more than its reserve | it takes a snapshot first, and keeps running |
//! | all | the cluster is idle, with a pending timer | no further snapshots |
//! | all | a typed service with a timer | its own choice of commands; the timer fires |
//! | all | the storage cannot tell its free space | a refusal after a failed snapshot |
//! | two or all | nodes without a `growth_check` | they count as having space |
//!
//! `net-udp/tests/client/full_disk.rs` covers remote clients.

mod cluster;
mod early_snapshots;

use std::time::Duration;

use biglock::kv::{Command, KvStore, Reply};
use biglock::typed::{self, State, Typed};
use biglock::{Applied, Bytes, ProposeError, SessionReply, SessionRequest, Time};
use biglock_doubles::HookedStorage;
use biglock_doubles::wrapper::wrap;
use serde::{Deserialize, Serialize};

use self::cluster::{Cluster, MIB, TOO_LITTLE, delete, open, put};

const ALL: &[u64] = &[1, 2, 3];

fn call(session: u64, sequence: u64, command: impl Into<Bytes>) -> SessionRequest {
    SessionRequest::Call {
        session,
        sequence,
        seen: 1,
        command: command.into(),
    }
}

fn value(cluster: &mut Cluster, key: &str) -> Option<Bytes> {
    match Reply::decode(&cluster.write(Command::get(key)).unwrap()) {
        Ok(Reply::Value(value)) => value,
        other => panic!("{other:?}"),
    }
}

/// A cluster that has filled its disks, and the number of its keys.
fn filled() -> (Cluster, usize) {
    let mut cluster = Cluster::new().started();
    cluster.limit(ALL, Some(12 * MIB));
    let keys = cluster.fill();
    assert!(keys >= 32, "only {keys} keys fit");
    (cluster, keys)
}

#[test]
fn a_full_cluster_refuses_only_the_writes_that_add_data() {
    let (mut cluster, keys) = filled();
    let (last, large) = (cluster.leader().status().last_log, vec![7; MIB / 16]);
    assert!(cluster.write(Command::append("0", large.clone())).is_err());
    let swap = Command::compare_and_swap("new", None, large.clone());
    assert!(cluster.write(swap).is_err());
    let why = cluster.leader().propose(Command::put("new", large));
    let why = why.unwrap_err().to_string();
    assert!(why.contains("delete data, or free or enlarge"), "{why}");
    assert_eq!(cluster.leader().status().last_log, last);
    cluster.until("warning", |it| it.leader().status().disk.lacks_room);

    let session = cluster.open_session();
    cluster.call(&call(session, 1, delete(0))).unwrap();
    let closed = cluster.call(&SessionRequest::Close { session });
    assert_eq!(closed, Ok(SessionReply::Closed));
    for node in cluster.nodes.values() {
        node.read_barrier().unwrap();
        node.snapshot().unwrap();
    }

    let mut cluster = cluster.started();
    assert_eq!(value(&mut cluster, &keys.to_string()), None);
    assert!(value(&mut cluster, "1").is_some());
    cluster.write(delete(1)).unwrap();
    assert_eq!(cluster.running(), ALL);
}

#[test]
fn writes_resume_after_deletes() {
    for (free, least_share) in [(None, 2), (TOO_LITTLE, 16)] {
        let (mut cluster, keys) = filled();
        if free.is_some() {
            cluster.limit(ALL, free);
        }
        (0..keys).for_each(|key| drop(cluster.write(delete(key)).unwrap()));
        cluster.until("space", |it| {
            (it.nodes.values()).all(|node| !node.status().disk.lacks_room)
        });
        cluster.pass_seconds(1);
        assert!(cluster.fill() >= keys / least_share);
        assert_eq!(cluster.running(), ALL);
    }
}

#[test]
fn writes_are_refused_only_while_a_majority_lacks_space() {
    let mut cluster = Cluster::new().started();
    for full in [&[][..], &[1], &[2], &[1, 2], &[2, 3], ALL] {
        cluster.limit(full, TOO_LITTLE);
        let refusal = cluster.write(Command::put("a", "b")).err();
        assert_eq!(refusal.as_deref(), (full.len() > 1).then_some(full));
        cluster.write(delete(0)).unwrap();

        cluster.limit(full, Some(1000 * MIB));
        cluster.write(Command::put("a", "c")).unwrap();
        assert!(cluster.nodes[&1].is_leader());
    }
}

#[test]
fn one_disk_that_runs_out_blocks_no_write() {
    for full in [1, 2] {
        let mut cluster = Cluster::new().started();
        cluster.limit(&[full], TOO_LITTLE);
        (0..32).for_each(|key| drop(cluster.write(put(key)).unwrap()));
        assert!(!cluster.running().contains(&full));
    }
}

#[test]
fn a_voter_that_is_down_does_not_count_as_having_space() {
    for full in [1, 2] {
        let mut cluster = Cluster::new().started();
        cluster.stop(3);
        cluster.limit(&[full], TOO_LITTLE);
        assert_eq!(cluster.write(put(0)), Err(vec![full]));
        cluster.write(delete(0)).unwrap();
    }
}

#[test]
fn a_small_state_can_be_overwritten_for_ever() {
    let mut cluster = Cluster::new().started();
    cluster.limit(ALL, Some(12 * MIB));
    (0..500).for_each(|_| drop(cluster.write(put(0)).unwrap()));
    assert_eq!(cluster.running(), ALL);
}

#[test]
fn a_burst_does_not_overrun_the_followers() {
    let mut cluster = Cluster::new().started();
    cluster.limit(&[2, 3], Some(5 * MIB));
    let mut accepted = 0;
    for _ in 0..3 {
        let (proposals, refusal) = cluster.leader().propose_all((0..200).map(put));
        assert!(matches!(refusal, Err(ProposeError::Busy)), "{refusal:?}");
        accepted += proposals.len();
        cluster.settle();
    }
    assert!(accepted > 0);
    cluster.write(delete(0)).unwrap();
    assert_eq!(cluster.running(), ALL);
}

#[test]
fn a_new_leader_knows_of_full_disks_at_once() {
    let mut cluster = Cluster::new().started();
    cluster.limit(&[1, 2], TOO_LITTLE);
    cluster.transfer(3);
    let refusal = cluster.leader().propose(put(0));
    assert!(matches!(refusal, Err(ProposeError::NoRoom { .. })));
}

#[test]
fn a_resent_command_gets_its_reply_and_takes_no_space() {
    let mut cluster = Cluster::new().started();
    let session = cluster.open_session();
    let append = call(session, 1, Command::append("a", vec![7; MIB / 4]));
    let reply = cluster.call(&append).unwrap();
    cluster.limit(ALL, TOO_LITTLE);
    for leader in [2, 1] {
        cluster.transfer(leader);
        assert!(cluster.call(&call(session, 2, put(0))).is_err());
        (0..8).for_each(|_| assert_eq!(cluster.call(&append).as_ref(), Ok(&reply)));
    }
    assert_eq!(value(&mut cluster, "a").unwrap().len(), MIB / 4);
    assert_eq!(cluster.running(), ALL);

    cluster.call(&SessionRequest::Close { session }).unwrap();
    assert_eq!(cluster.call(&append), Ok(SessionReply::Expired));
}

#[test]
fn a_late_duplicate_of_a_refused_command_does_not_run() {
    let mut cluster = Cluster::new().started();
    let session = cluster.open_session();
    cluster.limit(ALL, TOO_LITTLE);
    assert!(cluster.call(&call(session, 1, put(1))).is_err());
    cluster.limit(ALL, Some(1000 * MIB));
    cluster.call(&call(session, 2, put(2))).unwrap();
    // Each refusal counts for eight seconds.
    for _ in 0..3 {
        assert!(cluster.call(&call(session, 1, put(1))).is_err());
        cluster.pass_seconds(5);
    }
    assert_eq!(value(&mut cluster, "1"), None);
}

#[test]
fn a_refusal_does_not_extend_to_earlier_commands_of_its_session() {
    let mut cluster = Cluster::new().started();
    let session = cluster.open_session();
    cluster.limit(ALL, TOO_LITTLE);
    assert!(cluster.call(&call(session, 2, put(2))).is_err());
    cluster.limit(ALL, Some(1000 * MIB));
    cluster.call(&call(session, 1, put(1))).unwrap();
}

/// A number of tickets, which all expire a minute after the latest one was added.
#[derive(Default, Serialize, Deserialize)]
struct Tickets(u64, Option<Time>);

#[derive(Serialize, Deserialize)]
enum Ticket {
    Add,
    Count,
    Expire,
}

impl typed::Command for Ticket {
    type Reply = u64;
}

impl State for Tickets {
    type Command = Ticket;

    fn apply(&mut self, at: Applied, command: Ticket) -> u64 {
        match command {
            Ticket::Add => *self = Tickets(self.0 + 1, Some(at.time + Duration::from_secs(60))),
            Ticket::Expire if self.1.is_some_and(|end| end <= at.time) => *self = Tickets(0, None),
            _ => {}
        }
        self.0
    }

    fn next_deadline(&self) -> Option<(Time, Ticket)> {
        Some((self.1?, Ticket::Expire))
    }

    fn adds_data(command: &Ticket) -> bool {
        !matches!(command, Ticket::Count)
    }
}

#[test]
fn a_service_chooses_what_is_refused_but_its_timers_run() {
    let mut cluster = Cluster::new();
    cluster.machine = Box::new(|_| Box::new(Typed::<Tickets>::default()));
    refuse_tickets(cluster);
}

#[test]
fn a_wrapper_that_forwards_only_the_command_check_keeps_the_refusals() {
    let mut cluster = Cluster::new();
    cluster.machine = Box::new(|_| Box::new(wrap(Typed::<Tickets>::default(), true)));
    refuse_tickets(cluster);
}

fn refuse_tickets(cluster: Cluster) {
    let mut cluster = cluster.started();
    let send = |cluster: &mut Cluster, command| {
        let reply = cluster.write(typed::encode(&command).unwrap()).ok()?;
        Some(typed::decode_reply::<Ticket>(&reply).unwrap())
    };
    assert_eq!(send(&mut cluster, Ticket::Add), Some(1));
    cluster.limit(ALL, TOO_LITTLE);
    assert_eq!(send(&mut cluster, Ticket::Add), None);
    assert_eq!(send(&mut cluster, Ticket::Expire), None);
    assert_eq!(send(&mut cluster, Ticket::Count), Some(1));
    cluster.pass_seconds(60);
    assert_eq!(send(&mut cluster, Ticket::Count), Some(0));
}

#[test]
fn without_a_figure_for_free_space_a_failed_snapshot_starts_the_refusals() {
    let mut cluster = Cluster::new();
    // This storage has no snapshot store.
    cluster.storage = |id, disk| Box::new(HookedStorage::basic(open(id, disk)));
    cluster.snapshot_after_bytes = 2 * MIB;
    let mut cluster = cluster.started();
    cluster.limit(ALL, Some(5 * MIB));
    let keys = cluster.fill();
    assert!(cluster.leader().metrics().disk_abandoned_snapshots > 0);
    (0..keys).for_each(|key| drop(cluster.write(delete(key)).unwrap()));
    cluster.until("space", |it| it.write(put(0)).is_ok());
    assert_eq!(cluster.running(), ALL);
}

#[test]
fn nodes_without_a_growth_check_count_as_having_space() {
    let mut cluster = Cluster::new();
    cluster.machine = Box::new(|id| match id {
        1 => Box::new(KvStore::new()),
        _ => Box::new(()),
    });
    let mut cluster = cluster.started();
    cluster.limit(ALL, TOO_LITTLE);
    cluster.write(put(0)).unwrap();
    cluster.transfer(2);
    cluster.write(put(1)).unwrap();
}
