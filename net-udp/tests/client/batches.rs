//! How a node serves batches, including those that the shipped client would never send.

use std::net::UdpSocket;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::{Clock, Config, MemoryStorage, Node, Outside, SessionReply, SessionRequest};
use biglock_doubles::watchdog::start_node;
use biglock_udp::codec::{
    self, AnyAsk, CallOutcome, ClientRequest, MAX_BATCH_CALLS, MAX_DATAGRAM, NumberedCommand,
    Outcome,
};
use biglock_udp::{UdpTransport, kv_reader};
use bytes::Bytes;

use crate::cluster::{CLUSTER, bind_with};
use crate::common::{TIMEOUT, loopback};

/// A leader without peers, and a socket that talks to it in single datagrams.
struct Leader {
    node: Node,
    transport: UdpTransport,
    store: KvStore,
    socket: UdpSocket,
    requests: AtomicU64,
}

impl Leader {
    fn start(configure: fn(&mut Config)) -> Leader {
        let store = KvStore::new();
        let read = kv_reader(store.clone());
        let transport = bind_with(1, loopback(), MAX_DATAGRAM).with_reader(move |query| {
            assert!(query != b"panic", "no such name");
            let clock = Clock::monotonic();
            while query == b"slow" && clock.now().as_nanos() < 10_000_000 {}
            read(query)
        });
        let mut config = Config::new(1, [1]);
        configure(&mut config);
        let node = start_node(
            config,
            MemoryStorage::new(),
            transport.clone(),
            store.clone(),
        );
        let (node, socket) = (node.unwrap(), UdpSocket::bind(loopback()).unwrap());
        node.wait_for_leader(TIMEOUT).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.connect(transport.local_addr()).unwrap();
        let requests = AtomicU64::new(1);
        Leader {
            node,
            transport,
            store,
            socket,
            requests,
        }
    }

    fn ask(&self, ask: AnyAsk) -> Outcome {
        let (client, xid) = (7, self.requests.fetch_add(1, Ordering::Relaxed));
        let (request, buffer) = (
            ClientRequest { client, xid, ask },
            &mut vec![0; MAX_DATAGRAM],
        );
        let datagram = codec::encode_client_request(buffer, CLUSTER, &request).unwrap();
        self.socket.send(datagram).unwrap();
        let length = self.socket.recv(buffer).unwrap();
        let (_, reply) = codec::decode_client_reply(&buffer[..length], CLUSTER).unwrap();
        assert_eq!(reply.xid, xid, "each request has one reply");
        let outside = &mut Outside::caller();
        let is_idle = (self.transport.monitor()).enter(outside, "look", |state| state.is_idle());
        assert!(is_idle, "the request is no longer counted");
        reply.outcome
    }

    fn batch(&self, ask: AnyAsk) -> Vec<CallOutcome> {
        match self.ask(ask) {
            Outcome::Value(list) => biglock::codec::decode(&list).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    fn open(&self) -> u64 {
        let patience = Duration::from_secs(3600);
        match self.ask(AnyAsk::Session(SessionRequest::Open { patience })) {
            Outcome::Session(SessionReply::Opened { session }) => session,
            other => panic!("{other:?}"),
        }
    }
}

fn commands(session: u64, all: impl IntoIterator<Item = (u64, Command)>) -> AnyAsk {
    let numbered = |(sequence, command): (u64, Command)| NumberedCommand {
        sequence,
        command: command.into(),
    };
    let (seen, commands) = (1, all.into_iter().map(numbered).collect());
    AnyAsk::Commands {
        session,
        seen,
        commands,
    }
}

fn reads<const N: usize>(queries: [&'static str; N]) -> AnyAsk {
    AnyAsk::Reads(queries.map(Bytes::from).into())
}

fn append() -> Command {
    Command::append("log", "x")
}

fn is_done(outcome: &CallOutcome) -> bool {
    matches!(outcome, CallOutcome::Done(_))
}

#[test]
fn an_empty_batch_gets_an_empty_reply() {
    let leader = Leader::start(|_| {});
    assert_eq!(leader.batch(reads([])), []);
    assert_eq!(leader.batch(commands(u64::MAX, [])), []);
}

#[test]
fn of_a_huge_batch_only_the_first_calls_run() {
    let leader = Leader::start(|_| {});
    let huge = commands(leader.open(), (1..=1500).map(|it| (it, append())));
    assert_eq!(leader.batch(huge).len(), MAX_BATCH_CALLS);
    assert_eq!(leader.store.get("log").unwrap().len(), MAX_BATCH_CALLS);
    let answers = leader.batch(AnyAsk::Reads(vec![Bytes::new(); 8000]));
    assert!((1..=MAX_BATCH_CALLS).contains(&answers.len()));
}

#[test]
fn a_false_count_allocates_nothing() {
    let (client, xid, ask) = (7, 1, reads([]));
    let buffer = &mut [0; 100];
    let request =
        codec::encode_client_request(buffer, CLUSTER, &ClientRequest { client, xid, ask });
    let mut request = request.unwrap().to_vec();
    *request.last_chunk_mut().unwrap() = u64::MAX.to_be_bytes();
    let heap = allocation_counter::measure(|| {
        codec::decode_client_request(&request, CLUSTER).unwrap_err();
    });
    assert!(heap.bytes_max < 256, "{}", heap.bytes_max);
}

#[test]
fn any_sequence_number_runs_at_most_once() {
    let leader = Leader::start(|_| {});
    let numbered = [u64::MAX, 0, 1, u64::MAX].map(|it| (it, append()));
    let outcomes = leader.batch(commands(leader.open(), numbered.clone()));
    assert!(outcomes.iter().map(is_done).eq([true, false, true, true]));
    assert_eq!(leader.store.get("log").unwrap(), "xx");
    let outcomes = leader.batch(commands(u64::MAX, numbered));
    assert_eq!(outcomes, vec![CallOutcome::SessionExpired; 4]);
}

#[test]
fn the_commands_before_a_refusal_get_their_replies() {
    let leader = Leader::start(|config| config.max_unapplied_bytes = 2000);
    let session = leader.open();
    let (mut done, mut requests) = (0, 0);
    while done < 200 {
        let rest = commands(session, (done + 1..=200).map(|it| (it, append())));
        let outcomes = leader.batch(rest);
        assert!(!outcomes.is_empty() && outcomes.iter().all(is_done));
        (done, requests) = (done + outcomes.len() as u64, requests + 1);
        assert_eq!(leader.store.get("log").unwrap().len() as u64, done);
    }
    assert!(requests > 1, "the node has refused nothing");
}

#[test]
fn a_reply_is_bounded_and_leaves_out_large_results() {
    let leader = Leader::start(|_| {});
    for (key, size) in [("large", 20_000), ("medium", 15_000)] {
        let put = leader.node.propose(Command::put(key, vec![7; size]));
        put.unwrap().wait().unwrap();
    }
    let keys = ["large", "medium", "medium", "medium", "medium", "none"];
    let gets = (1..).zip(keys.map(Command::get));
    let outcomes = leader.batch(commands(leader.open(), gets));
    assert!(outcomes.iter().map(is_done).eq([false, true, true, true]));
    assert!(matches!(
        outcomes[0],
        CallOutcome::SendAlone { size: 20_000.. }
    ));
    // On a busy machine, the time limit can end the batch earlier.
    let answers = leader.batch(reads(keys));
    assert!(!answers.is_empty() && outcomes.starts_with(&answers));
}

#[test]
fn a_query_that_panics_fails_alone() {
    let leader = Leader::start(|_| {});
    // The panic's report can use up the time of a batch, so the rest may need a second request.
    let (queries, mut outcomes) = (["a", "panic", "b"].map(Bytes::from), Vec::new());
    while outcomes.len() < queries.len() {
        outcomes.extend(leader.batch(AnyAsk::Reads(queries[outcomes.len()..].into())));
    }
    assert!(outcomes.iter().map(is_done).eq([true, false, true]));
    assert!(matches!(&outcomes[1], CallOutcome::ReaderPanicked(why) if why.ends_with("such name")));
}

#[test]
fn a_slow_query_ends_its_batch() {
    let leader = Leader::start(|_| {});
    assert_eq!(leader.batch(reads(["slow"; 1000])).len(), 1);
}
