//! `biglock members remove` ends an outage in which the leader's backlog is full. The nodes run in
//! the test process, because the binary has no option for a hung disk or a smaller backlog.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::{Config, MemoryStorage, Node, NodeId, ProposeError};
use biglock_doubles::HookedStorage;
use biglock_udp::{UdpConfig, UdpTransport, kv_reader};

use crate::cluster::Cluster;
use crate::process::run;

#[test]
fn a_hung_follower_is_removed_although_the_backlog_is_full() {
    for flags in [&[][..], &["--force"]] {
        let cluster = Cluster::reserve(2);
        let address = |id: u64| cluster.addresses[id as usize - 1].parse().unwrap();
        // A node's writes hang while the test holds the lock of its disk.
        let start = |id, timeout_secs, disk: Arc<Mutex<()>>| {
            let (mut config, store) = (Config::new(id, [1, 2]), KvStore::new());
            config.election_timeout_min = Duration::from_secs(timeout_secs);
            config.election_timeout_max = Duration::from_secs(2 * timeout_secs);
            (config.check_quorum, config.max_unapplied_bytes) = (false, 4096);
            let mut udp = UdpConfig::new(NodeId(id), 1, address(id));
            udp.insecure = true;
            let transport = UdpTransport::bind(udp)
                .unwrap()
                .with_peers([1, 2].map(|id| (NodeId(id), address(id))).into())
                .with_reader(kv_reader(store.clone()));
            let storage = HookedStorage::basic(MemoryStorage::new());
            let storage = storage.on_write(move |inner, outside, batch| {
                let _disk = disk.lock();
                inner.write(outside, batch)
            });
            Node::start(config, storage, transport, store).unwrap()
        };
        let disk = Arc::new(Mutex::new(()));
        let (leader, _follower) = (start(1, 1, Arc::default()), start(2, 600, disk.clone()));
        let servers = format!("--servers={}", cluster.servers(2));
        let client = |args: &[&str]| run(&[args, &[&servers, "--timeout-ms=30000"]].concat());
        client(&["put", "a", "1"]).succeeded();

        let _hang = disk.lock().unwrap();
        let refusal = (0..4096).find_map(|_| leader.propose(Command::put("b", "")).err());
        assert!(matches!(refusal, Some(ProposeError::Busy)), "{refusal:?}");
        client(&[&["members", "remove", "2"], flags].concat()).succeeded();
        client(&["put", "a", "2"]).succeeded();
    }
}
