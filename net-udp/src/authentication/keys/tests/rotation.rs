//! Key rotations with real nodes and clients. The tests expire the keys instead of waiting.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Barrier;

use biglock::kv::KvStore;
use biglock::{Config, LocalNetwork, MemoryStorage, Node, NodeId, Outside};
use tempfile::{NamedTempFile, TempPath};

use super::*;
use crate::client::status_query::Query;
use crate::{ClientConfig, KvClient, UdpConfig, UdpTransport, query_status_with_keys};

const OLD: &str = "0123456789abcdef0123456789abcdef";
const NEW: &str = "fedcba9876543210fedcba9876543210";
const STEPS: [&[&str]; 3] = [&[OLD, NEW], &[NEW, OLD], &[NEW]];

/// Only a hang reaches this timeout.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The key file of one process, which begins with the old key.
struct KeyFile {
    path: TempPath,
    keys: Keys,
}

impl KeyFile {
    fn new() -> KeyFile {
        let path = NamedTempFile::new().unwrap().into_temp_path();
        fs::write(&path, OLD).unwrap();
        let keys = Keys::read(&*path).unwrap();
        KeyFile { path, keys }
    }

    /// Changes the file, and acts as if `Keys::INTERVAL` had passed since.
    fn change(&self, lines: &[&str]) {
        fs::write(&self.path, lines.join("\n")).unwrap();
        self.keys.current().stale_at = Time::ZERO;
    }

    fn connect(&self, servers: &BTreeMap<NodeId, SocketAddr>) -> KvClient {
        let mut config = ClientConfig::new(1, servers.clone());
        (config.keys, config.timeout) = (Some(self.keys.clone()), TIMEOUT);
        config.patience = 2 * TIMEOUT;
        KvClient::connect(config).unwrap()
    }
}

/// Starts one node for each file.
fn start(files: &[KeyFile]) -> (Vec<Node>, BTreeMap<NodeId, SocketAddr>) {
    let bind = |(id, file): (u64, &KeyFile)| {
        let mut config = UdpConfig::new(NodeId(id), 1, ([127, 0, 0, 1], 0).into());
        config.keys = Some(file.keys.clone());
        (id, UdpTransport::bind(config).unwrap())
    };
    let transports = Vec::from_iter((1..).zip(files).map(bind));
    let addresses = transports
        .iter()
        .map(|(id, it)| (NodeId(*id), it.local_addr()));
    let addresses = BTreeMap::from_iter(addresses);
    let start = |(id, transport): (u64, UdpTransport)| {
        let (mut config, store) = (Config::new(id, 1..=files.len() as u64), KvStore::new());
        config.election_timeout_min = Duration::from_millis(500);
        config.election_timeout_max = Duration::from_millis(1000);
        let transport = transport.with_peers(addresses.clone());
        let transport = transport.with_kv_reader(store.clone());
        Node::start(config, MemoryStorage::new(), transport, store).unwrap()
    };
    (transports.into_iter().map(start).collect(), addresses)
}

/// Each file changes at its own time, and all kinds of callers make calls in between. The order of
/// the files alternates, so that callers are both ahead of the nodes and behind them.
#[test]
fn a_rotation_fails_no_call_however_far_apart_the_files_change() {
    let nodes = [(); 3].map(|()| KeyFile::new());
    let (_running, servers) = start(&nodes);
    let [of_lasting, of_jobs, of_poller] = [(); 3].map(|()| KeyFile::new());
    let lasting = of_lasting.connect(&servers);
    let mut files = Vec::from_iter(nodes.iter().chain([&of_lasting, &of_jobs, &of_poller]));
    let mut appended = 0;
    for lines in STEPS {
        for file in &files {
            file.change(lines);
            // This stands for the nodes' timers.
            nodes.iter().for_each(|node| node.keys.reload_if_stale());
            lasting.append("calls", "x").unwrap();
            of_jobs.connect(&servers).append("calls", "x").unwrap();
            appended += 2;
            for at in servers.values() {
                query_status_with_keys(*at, 1, TIMEOUT, Some(&of_poller.keys)).unwrap();
            }
        }
        files.reverse();
    }
    assert_eq!(lasting.get("calls").unwrap().unwrap().len(), appended);
}

#[test]
fn a_client_reads_the_file_once_in_an_interval_even_if_it_is_invalid() {
    for (lines, expected) in [(NEW, NEW), ("short", OLD)] {
        let file = KeyFile::new();
        file.change(&[lines]);
        file.keys.reload_if_stale();
        assert!(file.keys.ring() == Keys::new([expected]).unwrap().ring());
        assert!(file.keys.current().stale_at >= Time::ZERO + Keys::INTERVAL);
        file.change(STEPS[0]);
        file.keys.current().stale_at = Time::NEVER;
        file.keys.reload_if_stale();
        assert_eq!(file.keys.ring().len(), 1);
    }
}

#[test]
fn a_slow_reload_does_not_undo_a_later_one() {
    let KeyFile { path, keys } = KeyFile::new();
    let slow = keys.reload_with(|_| {
        let begun = keys.0.clock.now();
        assert!((0..100_000_000).any(|_| keys.0.clock.now() > begun));
        fs::write(&path, NEW).unwrap();
        assert!(keys.reload().unwrap());
        Ok(OLD.into())
    });
    assert!(!slow.unwrap());
    assert!(keys.ring() == Keys::new([NEW]).unwrap().ring());
}

#[test]
fn clients_skip_a_reload_while_one_runs_and_pause_after_its_end() {
    let file = KeyFile::new();
    let (keys, mut last_moment) = (&file.keys, Time::ZERO);
    file.change(&[NEW]);
    assert!(keys.claim_reload());
    keys.reload_and_log(|path| {
        keys.reload_if_stale();
        assert!(keys.ring() == Keys::new([OLD]).unwrap().ring());
        last_moment = keys.0.clock.now();
        assert!((0..100_000_000).any(|_| keys.0.clock.now() > last_moment));
        fs::read(path)
    });
    assert!(keys.ring() == Keys::new([NEW]).unwrap().ring());
    let stale_at = keys.current().stale_at;
    assert!(last_moment + Keys::INTERVAL < stale_at && stale_at < Time::NEVER);
}

#[test]
fn a_slow_reload_does_not_use_up_the_timeout_of_a_query() {
    let (_running, servers) = start(&[KeyFile::new()]);
    let KeyFile { path: _path, keys } = KeyFile::new();
    let mut query = Query::new(servers[&NodeId(1)], 1, TIMEOUT, Some(&keys));
    query.clock = Clock::manual();
    // Only a monitor can advance a manual clock, so borrow that of a node.
    let mut config = Config::new(1, [1]);
    config.clock = query.clock.clone();
    let transport = LocalNetwork::new().transport(1);
    let node = Node::start(config, MemoryStorage::new(), transport, ()).unwrap();
    let time = node.internals().monitor();
    let has_begun = Barrier::new(2);
    std::thread::scope(|scope| {
        // The lock delays the reload like a slow file, while the timeout passes again and again.
        let held = keys.current();
        let details = scope.spawn(|| {
            has_begun.wait();
            query.details()
        });
        has_begun.wait();
        for _ in 0..1000 {
            time.tick(&mut Outside::claim("time"), query.clock.now() + TIMEOUT);
            std::thread::yield_now();
        }
        drop(held);
        details.join().unwrap().unwrap();
    });
}
