//! A command or a restore that ends halfway: reads must fail, and a restart must succeed.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::mpsc::channel;

use biglock::disk_parts::Sizes;
use biglock::node::Responder;
use biglock::raft::{Body, Payload};
use biglock::typed::{self, Command, Queryable, State, Typed, TypedNode};
use biglock::{
    Applied, Bytes, Clock, DiskStorage, LocalNetwork, MemoryStorage, Node, NodeId, Outside,
    ReadError, RestoreError, StateMachine, Stopped,
};
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::gate::{Gate, gate};
use biglock_doubles::watchdog::{self, start_node};
use serde::{Deserialize, Serialize};

use crate::harness::{
    Release, TIMEOUT, Wire, append, bench_of, config, deliver, empty_snapshot, ends, settle,
    snapshot_of, tick,
};

/// A state machine whose restores wait for the test before they read the snapshot.
struct SlowRestore(Gate<Release>);

impl StateMachine for SlowRestore {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, mut snapshot: &[u8]) -> Result<(), RestoreError> {
        self.restore_from(&mut snapshot)
    }

    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        let read = match self.0.wait() {
            Some(Release::Done) | None => io::copy(snapshot, &mut io::sink()).map(drop),
            Some(Release::Fail) => Err(io::Error::other("the database is full")),
            Some(Release::Panic) => panic!("the user's own code is broken"),
        };
        read.map_err(|why| RestoreError::new(why.to_string()))
    }
}

#[test]
fn a_read_callback_that_is_queued_behind_a_restore_fails_if_the_node_stops() {
    for failure in [Some(Release::Fail), Some(Release::Panic), None] {
        let ((release, go), (answer, answers)) = (gate(), channel());
        let bench = bench_of(3, MemoryStorage::new(), SlowRestore(go), |_| {});
        let node = bench.node.internals();
        bench.deliver(2, 1, append(0, 0, &[1], 1));
        let caller = Responder::call(move |_, served| answer.send(served).unwrap());
        node.read(&mut Outside::caller(), caller).unwrap();
        let read = loop {
            if let Body::ReadIndex { read } = bench.next_sent().body {
                break read;
            }
        };
        // A snapshot overtakes the reply, whose read index is applied already.
        bench.deliver(2, 1, empty_snapshot(5, 1));
        let index = Some(1);
        bench.deliver(2, 1, Body::ReadIndexReply { read, index });
        assert!(answers.try_recv().is_err());

        match failure {
            Some(failure) => release.send(failure),
            None => drop(node.stop(&mut Outside::caller(), Stopped::Shutdown)),
        }
        let served = answers.recv_timeout(TIMEOUT).unwrap();
        drop(release);
        assert!(matches!(served, Err(ReadError::Stopped(_))), "{served:?}");
    }
}

/// Moves this amount from the first account to the second.
#[derive(Serialize, Deserialize)]
struct Transfer(u64);

impl Command for Transfer {
    type Reply = ();
}

#[derive(Serialize, Deserialize)]
struct Accounts(u64, u64);

impl State for Accounts {
    type Command = Transfer;

    fn apply(&mut self, _: Applied, Transfer(amount): Transfer) {
        self.1 += amount;
        self.0 = self.0.checked_sub(amount).expect("enough money");
    }
}

impl Queryable for Accounts {
    /// Whether to panic.
    type Query = bool;
    /// The sum of both accounts.
    type Answer = u64;

    fn query(&self, panics: bool) -> u64 {
        assert!(!panics, "the query is broken");
        self.0 + self.1
    }
}

#[test]
fn a_typed_read_fails_if_a_command_panics_after_its_barrier() {
    watchdog::set_limit(watchdog::LIMIT);
    let (transport, state) = (LocalNetwork::new().transport(1), Typed::new(Accounts(9, 0)));
    let bank = TypedNode::start(config(1, 1), MemoryStorage::new(), transport, state).unwrap();
    tick(bank.node(), 300);
    bank.node().wait_for_leader(TIMEOUT).unwrap();
    let answer = |panics| {
        let query = typed::encode_query::<Accounts>(&panics).unwrap();
        typed::decode_answer::<Accounts>(&bank.state().answer(&query))
    };
    bank.propose(&Transfer(1)).unwrap().wait().unwrap();
    // A panicking query poisons the lock too, but leaves the state intact.
    answer(true).unwrap_err();
    assert_eq!((answer(false).unwrap(), bank.query(false).unwrap()), (9, 9));

    let sum = bank.query_async(false);
    bank.node().read_barrier().unwrap();
    bank.propose(&Transfer(100)).unwrap().wait().unwrap_err();
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let sum = runtime.unwrap().block_on(sum);
    assert!(matches!(sum, Err(ReadError::Stopped(_))), "{sum:?}");
    answer(false).unwrap_err();
}

/// Node 1 of three, and the transport through which the test acts as its leader.
fn follower_on(disk: &FakeDisk, restores: Gate<Release>) -> (Node, Wire) {
    let (dir, (wire, _)) = (Arc::new(disk.clone()), Wire::new());
    let storage = DiskStorage::open_in(dir, NodeId(1), Sizes::default(), Clock::manual());
    let machine = SlowRestore(restores);
    let storage = biglock_doubles::HookedStorage::new(storage.unwrap()).volatile(true);
    let node = start_node(config(1, 3), storage, wire.clone(), machine);
    (node.unwrap(), wire)
}

#[test]
fn a_restore_whose_obsolete_snapshot_is_deleted_on_a_full_disk_needs_only_a_restart() {
    let (disk, (release, go)) = (FakeDisk::default(), gate());
    let (node, wire) = follower_on(&disk, go.clone());
    let receive = |body| {
        deliver(&wire.inbox(), 2, 1, body);
        settle(&node);
    };
    let mut large = empty_snapshot(5, 1);
    if let Body::InstallSnapshot { chunk, .. } = &mut large {
        chunk.bytes = snapshot_of(&vec![0; 200_000]);
        chunk.head.as_mut().unwrap().length = chunk.bytes.len() as u64;
    }
    receive(large);
    receive(empty_snapshot(9, 1));

    // This entry fits only in the space of the first snapshot, which is still being restored.
    disk.limit(Some(0));
    let mut request = append(9, 1, &[1], 10);
    if let Body::AppendEntries { entries, .. } = &mut request {
        let mut entry = entries[0].clone();
        entry.payload = Payload::Command(vec![0; 50_000].into());
        *entries = vec![entry].into();
    }
    receive(request);
    assert_eq!(node.status().durable_index, 10);
    drop(release);
    let why = ends("stop", move || node.wait_until_stopped()).to_string();
    assert!(why.contains("because the log needs the space"), "{why}");

    disk.limit(None);
    let (node, _wire) = follower_on(&disk, go);
    node.wait_for_applied(9, TIMEOUT).unwrap();
    assert_eq!(node.status().durable_index, 10);
}
