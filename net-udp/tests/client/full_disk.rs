//! What a client sees of a node whose disk is nearly full.

use std::sync::Arc;

use biglock::disk_parts::Sizes;
use biglock::kv::KvStore;
use biglock::{Clock, Config, DiskStorage, Node, NodeId};
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::watchdog::start_node;
use biglock_udp::codec::Refused;
use biglock_udp::{ClientConfig, ClientError, KvClient, kv_reader};

use crate::cluster::{CLUSTER, bind};
use crate::common::{TIMEOUT, loopback};
use crate::executor::block_on;

fn full_node() -> (Node, KvClient) {
    let (disk, store) = (Arc::new(FakeDisk::default()), KvStore::new());
    disk.limit(Some(512 << 10));
    let storage = DiskStorage::open_in(disk, NodeId(1), Sizes::default(), Clock::manual());
    let transport = bind(1, loopback()).with_reader(kv_reader(store.clone()));
    let mut config = ClientConfig::new(CLUSTER, [(NodeId(1), transport.local_addr())]);
    config.timeout = TIMEOUT;
    let node = start_node(Config::new(1, [1]), storage.unwrap(), transport, store).unwrap();
    (node, KvClient::connect(config).unwrap())
}

#[track_caller]
fn assert_refused(result: Result<(), ClientError>) {
    let error = result.unwrap_err();
    let is_refusal = matches!(error, ClientError::Refused(Refused::NoRoom { .. }));
    assert!(is_refusal && !error.may_have_run(), "{error}");
    assert!(error.to_string().contains("delete data"), "{error}");
}

#[test]
fn a_refusal_gives_the_remedy_and_fails_no_other_call_of_its_batch() {
    let (_node, client) = full_node();
    assert_refused(client.put("a", "1"));
    let calls = (0..200).map(|_| (client.put_async("a", "1"), client.delete_async("b")));
    for (put, delete) in Vec::from_iter(calls) {
        assert_refused(block_on(put));
        block_on(delete).unwrap();
    }
    assert_eq!(client.get("a").unwrap(), None);
}
