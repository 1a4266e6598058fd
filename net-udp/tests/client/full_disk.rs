//! What a client sees of a node whose disk is nearly full.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use biglock::disk_parts::Sizes;
use biglock::kv::KvStore;
use biglock::raft::UsableSpace;
use biglock::{Clock, Config, DiskStorage, MemoryStorage, Node, NodeId, Outside, Storage};
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::started;
use biglock_doubles::udp::FakeServer;
use biglock_doubles::watchdog::start_node;
use biglock_udp::codec::Refused;
use biglock_udp::{ClientError, Keys, KvClient, UdpTransport, kv_reader};

use crate::cluster::{CLUSTER, bind};
use crate::common::{TIMEOUT, client_config, loopback, udp_config};
use crate::executor::block_on;

fn full_disk() -> DiskStorage {
    let disk = Arc::new(FakeDisk::default());
    disk.limit(Some(512 << 10));
    let storage = DiskStorage::open_in(disk, NodeId(1), Sizes::default(), Clock::manual());
    storage.unwrap()
}

fn node_on(storage: impl Storage + 'static) -> (Node, KvClient) {
    let store = KvStore::new();
    let transport = bind(1, loopback()).with_reader(kv_reader(store.clone()));
    let mut config = client_config(CLUSTER, [(NodeId(1), transport.local_addr())]);
    config.timeout = TIMEOUT;
    let node = start_node(Config::new(1, [1]), storage, transport, store).unwrap();
    (node, KvClient::connect(config).unwrap())
}

/// Without keys, a duplicate of the request could still run.
#[track_caller]
fn assert_refused(result: Result<(), ClientError>) {
    let error = result.unwrap_err();
    let is_refusal = matches!(error, ClientError::RefusedInDoubt(Refused::NoRoom { .. }));
    assert!(is_refusal && error.may_have_run(), "{error}");
    assert!(error.to_string().contains("delete data"), "{error}");
}

#[test]
fn a_refusal_gives_the_remedy_and_fails_no_other_call_of_its_batch() {
    let (_node, client) = node_on(full_disk());
    assert_refused(client.put("a", "1"));
    let calls = (0..200).map(|_| {
        (
            started(client.put_async("a", "1")),
            started(client.delete_async("b")),
        )
    });
    for (put, delete) in Vec::from_iter(calls) {
        assert_refused(block_on(put));
        block_on(delete).unwrap();
    }
    assert_eq!(client.get("a").unwrap(), None);
}

/// The client cannot tell a lost attempt from one that arrives when there is space again.
#[test]
fn with_keys_a_refusal_is_certain_only_if_every_attempt_was_answered() {
    let keys = Some(Keys::generate().unwrap());
    let mut udp = udp_config(NodeId(1), CLUSTER, loopback());
    udp.keys = keys.clone();
    let (transport, loses) = (
        UdpTransport::bind(udp).unwrap(),
        Arc::new(AtomicBool::new(false)),
    );
    let relay = FakeServer::relay(None, transport.local_addr(), {
        let loses = loses.clone();
        move |datagram| {
            if datagram.bytes.len() < 700 || !loses.swap(false, Ordering::Relaxed) {
                datagram.forward();
            }
        }
    });
    let _node = start_node(Config::new(1, [1]), full_disk(), transport, KvStore::new()).unwrap();
    let mut config = client_config(CLUSTER, [(NodeId(1), relay.address)]);
    (config.keys, config.timeout) = (keys, TIMEOUT);
    let client = KvClient::connect(config).unwrap();
    let refusal = || client.put("a", vec![0; 700]).unwrap_err();
    // On a busy machine, a retry can overtake the reply.
    assert!((0..100).any(|_| matches!(refusal(), ClientError::Refused(Refused::NoRoom { .. }))));
    loses.store(true, Ordering::Relaxed);
    assert_refused(Err(refusal()));
}

fn set_space(node: &Node, space: UsableSpace) {
    let (monitor, outside) = (node.internals().monitor(), &mut Outside::caller());
    monitor.enter(outside, "set the space", |state| {
        state.raft.set_space(space)
    });
}

/// More puts wait than the client has lanes. They leave singly, or in batches with the deletes.
#[test]
fn a_delete_does_not_wait_behind_writes_that_wait_for_space() {
    for is_batched in [false, true] {
        let (node, client) = node_on(MemoryStorage::new());
        client.put("b", "1").unwrap();
        let (left, ceiling) = (0, 1 << 30);
        set_space(&node, UsableSpace { left, ceiling });
        let (mut puts, mut deletes) = (Vec::new(), Vec::new());
        for _ in 0..100 {
            puts.push(started(client.put_async("a", "1")));
            if is_batched {
                deletes.push(started(client.delete_async("b")));
            } else {
                assert_eq!(client.get("a").unwrap(), None);
            }
        }
        deletes.push(started(client.delete_async("b")));
        deletes.into_iter().for_each(|it| block_on(it).unwrap());
        assert_eq!(client.get("a").unwrap(), None);

        set_space(&node, UsableSpace::UNLIMITED);
        puts.into_iter().for_each(|it| block_on(it).unwrap());
    }
}
