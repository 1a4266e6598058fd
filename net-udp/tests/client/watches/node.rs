//! How a node remembers watches and sends notices. The tests play the client, which never polls
//! again. The watched node has a manual clock, so it forgets a watch only when a test says so.

use std::net::UdpSocket;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::{Clock, Config, MemoryStorage, Node, Outside};
use biglock_doubles::manual_time::{settle, tick};
use biglock_doubles::watchdog::start_node;
use biglock_udp::codec::{
    self, AnswerDigest, AnyAsk, CallOutcome, ClientRequest, MAX_BATCH_CALLS, MAX_DATAGRAM, Notice,
    Outcome, QueryId, WatchPoll,
};
use biglock_udp::{UdpTransport, kv_reader};
use bytes::Bytes;

use super::partition::Partitioned;
use crate::cluster::{CLUSTER, bind_with};
use crate::common::{TIMEOUT, loopback, socket};

const LISTENER: u64 = 5;

/// A client with one socket for its polls, and one for its notices.
struct Watcher {
    polls: UdpSocket,
    notices: UdpSocket,
    requests: u64,
}

/// Sends a request, and returns its length.
fn send(socket: &UdpSocket, xid: u64, ask: AnyAsk) -> usize {
    let (client, buffer) = (7, &mut vec![0; MAX_DATAGRAM]);
    let request = ClientRequest { client, xid, ask };
    let datagram = codec::encode_client_request(buffer, CLUSTER, &request).unwrap();
    socket.send(datagram).unwrap()
}

/// Returns the next reply, and the length of its datagram.
fn receive(socket: &UdpSocket) -> (Outcome, usize) {
    let buffer = &mut vec![0; MAX_DATAGRAM];
    let length = socket.recv(buffer).unwrap();
    let (_, reply) = codec::decode_client_reply(&buffer[..length], CLUSTER).unwrap();
    (reply.outcome, length)
}

fn decode<T: serde::de::DeserializeOwned>(outcome: Outcome) -> T {
    match outcome {
        Outcome::Value(value) => biglock::codec::decode(&value).unwrap(),
        other => panic!("{other:?}"),
    }
}

fn ids(keys: &[&str]) -> Vec<QueryId> {
    keys.iter().map(|key| QueryId::of(key.as_bytes())).collect()
}

impl Watcher {
    fn of(node: &UdpTransport) -> Watcher {
        let [polls, notices] = [(); 2].map(|()| socket());
        polls.connect(node.local_addr()).unwrap();
        notices.connect(node.local_addr()).unwrap();
        send(&notices, 0, AnyAsk::Listen { listener: LISTENER });
        assert_eq!(decode::<Notice>(receive(&notices).0), Notice::Missed);
        Watcher {
            polls,
            notices,
            requests: 0,
        }
    }

    /// Watches keys that do not exist. Returns the number of bytes that this has sent.
    fn watch(&mut self, keys: &[impl AsRef<str>]) -> usize {
        let absent = biglock::codec::encode(&biglock::kv::Reply::Value(None));
        let known = AnswerDigest::of(&absent.into());
        let poll = |key: &str| WatchPoll {
            query: Bytes::copy_from_slice(key.as_bytes()),
            known,
        };
        let mut bytes = 0;
        for keys in keys.chunks(MAX_BATCH_CALLS) {
            let mut polls = Vec::from_iter(keys.iter().map(|key| poll(key.as_ref())));
            // A node that is slow answers only the first polls of a batch.
            while !polls.is_empty() {
                self.requests += 1;
                let ask = AnyAsk::Watches {
                    listener: LISTENER,
                    polls: polls.clone(),
                };
                bytes += send(&self.polls, self.requests, ask);
                let outcomes: Vec<CallOutcome> = decode(receive(&self.polls).0);
                assert!(outcomes.iter().all(|it| *it == CallOutcome::Unchanged));
                polls.drain(..outcomes.len());
            }
        }
        bytes
    }

    fn next_notice(&self) -> (Vec<QueryId>, usize) {
        let (outcome, length) = receive(&self.notices);
        match decode(outcome) {
            Notice::Changed(queries) => (queries, length),
            other => panic!("{other:?}"),
        }
    }

    /// The queries in the notices that the node has sent, and the size of those notices. The reply
    /// to another `Listen` marks their end.
    fn notices(&self) -> (Vec<QueryId>, usize) {
        send(&self.notices, 0, AnyAsk::Listen { listener: LISTENER });
        let (mut all, mut bytes) = (Vec::new(), 0);
        loop {
            match self.next_notice() {
                (queries, _) if queries.is_empty() => return (all, bytes),
                (queries, length) => {
                    all.extend(queries);
                    bytes += length;
                }
            }
        }
    }
}

/// A leader without peers, whose reader counts its queries.
struct Leader {
    node: Arc<Node>,
    reader: Arc<Reader>,
}

#[derive(Default)]
struct Reader {
    queries: AtomicUsize,
    panics: AtomicBool,
    /// Once this is set, each query advances the node's clock by a millisecond.
    slows: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Leader {
    /// When the node's clock stands after its election, in milliseconds.
    const ELECTED: u64 = 1000;

    fn start() -> (Leader, Watcher) {
        let (store, reader) = (KvStore::new(), Arc::new(Reader::default()));
        let (read, shared) = (kv_reader(store.clone()), reader.clone());
        let transport = bind_with(1, loopback(), MAX_DATAGRAM).with_reader(move |query| {
            shared.queries.fetch_add(1, Ordering::Relaxed);
            assert!(!shared.panics.load(Ordering::Relaxed), "on purpose");
            shared.slows.get().inspect(|pass_time| pass_time());
            read(query)
        });
        let mut config = Config::new(1, [1]);
        config.clock = Clock::manual();
        let node = start_node(config, MemoryStorage::new(), transport.clone(), store).unwrap();
        tick(&node, Leader::ELECTED);
        let node = Arc::new(node);
        (Leader { node, reader }, Watcher::of(&transport))
    }

    /// From now on, each query takes a millisecond.
    fn slow_down_queries(&self) {
        let node = Arc::downgrade(&self.node);
        let pass_time = move || {
            let node = node.upgrade().unwrap();
            let monitor = node.internals().monitor();
            let later = monitor.clock().now() + Duration::from_millis(1);
            monitor.tick(&mut Outside::claim("time"), later);
        };
        assert!(self.reader.slows.set(Box::new(pass_time)).is_ok());
    }

    /// Sets a key. Returns the number of queries that the node then runs.
    fn put(&self, key: &str, value: &'static str) -> usize {
        settle(&self.node);
        self.take_queries();
        let proposal = self.node.propose(Command::put(key, value)).unwrap();
        proposal.wait().unwrap();
        settle(&self.node);
        self.take_queries()
    }

    fn take_queries(&self) -> usize {
        self.reader.queries.swap(0, Ordering::Relaxed)
    }
}

/// So a request with a forged source address gains nothing from notices.
#[test]
fn a_watch_gets_one_notice_that_is_no_larger_than_its_request() {
    let (leader, mut watcher) = Leader::start();
    let sent = watcher.watch(&["a"]);
    leader.put("b", "1");
    assert_eq!(watcher.notices().0, []);
    leader.put("a", "1");
    leader.put("a", "2");
    let (queries, received) = watcher.notices();
    assert_eq!(queries, ids(&["a"]));
    assert!(received <= sent, "{received} bytes for {sent}");
}

#[test]
fn a_pass_runs_equal_queries_once_and_ends_with_their_watches() {
    let (leader, mut watcher) = Leader::start();
    watcher.watch(&["a", "b", "a"]);
    assert_eq!(leader.put("c", "1"), 2);
    assert_eq!(leader.put("a", "1"), 2);
    assert_eq!(leader.put("c", "2"), 1);
    tick(&leader.node, Leader::ELECTED + 3000);
    assert_eq!(leader.put("c", "3"), 0);
    watcher.watch(&["d"]);
    assert_eq!(leader.put("c", "4"), 1);
}

#[test]
fn a_pass_rests_nine_times_as_long_as_it_has_worked_and_holds_up_no_command() {
    let (leader, mut watcher) = Leader::start();
    watcher.watch(&["a", "b"]);
    leader.slow_down_queries();
    assert_eq!(leader.put("b", "1"), 1);
    // This entry comes after the pass has run the query, so it needs another pass.
    assert_eq!(leader.put("a", "1"), 0);
    for (millis, queries) in [(9, 0), (10, 1), (19, 0), (20, 1)] {
        tick(&leader.node, Leader::ELECTED + millis);
        assert_eq!(leader.take_queries(), queries, "after {millis} ms");
    }
    tick(&leader.node, Leader::ELECTED + 30);
    assert_eq!(watcher.notices().0, ids(&["b", "a"]));
}

#[test]
fn passes_rest_longer_from_one_that_finds_nothing_until_the_next_change() {
    let (leader, mut watcher) = Leader::start();
    watcher.watch(&["a", "b"]);
    assert_eq!(leader.put("other", "1"), 2);
    leader.slow_down_queries();
    assert_eq!(leader.put("other", "2"), 1);
    // The second query finds this change. Its entry also needs another pass.
    assert_eq!(leader.put("b", "1"), 0);
    for (millis, queries) in [(19, 0), (20, 1), (29, 0), (30, 1)] {
        tick(&leader.node, Leader::ELECTED + millis);
        assert_eq!(leader.take_queries(), queries, "after {millis} ms");
    }
}

#[test]
fn the_notice_about_a_slow_query_does_not_wait_for_the_rest() {
    let (leader, mut watcher) = Leader::start();
    watcher.watch(&["a"]);
    leader.slow_down_queries();
    leader.put("a", "1");
    assert_eq!(watcher.notices().0, ids(&["a"]));
}

#[test]
fn a_panic_of_the_reader_causes_a_notice_and_stops_nothing() {
    let (leader, mut watcher) = Leader::start();
    watcher.watch(&["a"]);
    leader.reader.panics.store(true, Ordering::Relaxed);
    leader.put("b", "1");
    assert_eq!(watcher.notices().0, ids(&["a"]));
    leader.reader.panics.store(false, Ordering::Relaxed);
    watcher.watch(&["a"]);
    leader.put("a", "1");
    assert_eq!(watcher.notices().0, ids(&["a"]));
}

#[test]
fn a_watch_beyond_the_limit_is_answered_but_not_remembered() {
    let (leader, mut watcher) = Leader::start();
    watcher.watch(&Vec::from_iter((0..=65_536).map(|it| it.to_string())));
    assert_eq!(leader.put("65536", "1"), 65_536);
    leader.put("65535", "1");
    assert_eq!(watcher.notices().0, ids(&["65535"]));
}

#[test]
fn a_follower_sends_a_notice_after_a_heartbeat_or_a_snapshot() {
    for installs_snapshot in [false, true] {
        let network = Partitioned::start(|config| {
            config.trailing_entries = 0;
            if config.id.0 == 3 {
                config.clock = Clock::manual();
            }
        });
        let (cluster, client) = (&network.cluster, network.cluster.client_of([1, 2]));
        client.put("b", "1").unwrap();
        let (follower, leader) = (&cluster.nodes[&3], cluster.leader());
        follower.node.wait_for_leader(TIMEOUT).unwrap();
        let mut watcher = Watcher::of(&follower.transport);
        watcher.watch(&["a"]);
        network.isolate(installs_snapshot.then_some(3));
        client.put("a", "1").unwrap();
        if installs_snapshot {
            client.client().snapshot(leader).unwrap();
            network.isolate(None);
        }
        assert_eq!(watcher.next_notice().0, ids(&["a"]));
        let has_snapshot = follower.node.status().details.snapshot_bytes > 0;
        assert_eq!(has_snapshot, installs_snapshot);
    }
}
