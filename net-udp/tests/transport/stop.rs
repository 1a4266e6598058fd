//! `stop` ends the receiver thread in every state, and releases the socket.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, LazyLock};
use std::thread;

use biglock::raft::{Body, HeartbeatRound, Members, Payload, Position};
use biglock::{
    Clock, Config, Entry, MemoryStorage, Message, Node, NodeId, Outside, Storage, Stored, Term,
    Time, Transport,
};
use biglock_doubles::watchdog::start_node;
use biglock_doubles::{HookedStorage, SharedStorage};
use biglock_udp::codec::{self, Part, SAFE_DATAGRAM};
use biglock_udp::{UdpConfig, UdpTransport, query_status};

use crate::common::{TIMEOUT, socket};

const CLUSTER: u64 = 1;
const LOOPBACK: &str = "127.0.0.1:0";

/// Node 2, which receives datagrams and never answers.
static PEER: LazyLock<UdpSocket> = LazyLock::new(socket);

fn bind(listen: &str) -> UdpTransport {
    let mut config = UdpConfig::new(NodeId(1), CLUSTER, listen.parse().unwrap());
    config.insecure = true;
    let peer = PEER.local_addr().unwrap();
    config.peers = BTreeMap::from([(NodeId(2), peer)]);
    UdpTransport::bind(config).unwrap()
}

/// Node 1 of two. Its clock stands still, so its receiver only waits for datagrams.
fn start(storage: impl Storage + 'static, transport: impl Transport + 'static) -> Node {
    let mut config = Config::new(1, [1, 2]);
    config.clock = Clock::manual();
    start_node(config, storage, transport, ()).unwrap()
}

/// Sends a vote request from node 2. Node 1 must write its vote before it replies.
fn ask_for_vote(to: SocketAddr) {
    let message = Message {
        from: NodeId(2),
        to: NodeId(1),
        term: Term(1),
        body: Body::RequestVote {
            last: Position::default(),
            handed_over: false,
        },
    };
    let mut buffer = [0; SAFE_DATAGRAM];
    let datagram = codec::encode_message(&mut buffer, CLUSTER, &message).unwrap();
    let socket = socket();
    socket.send_to(datagram, to).unwrap();
}

/// Runs `body` in a thread, and fails if it does not finish.
fn must_end<R: Send + 'static>(body: impl FnOnce() -> R + Send + 'static) -> R {
    begin(body).recv_timeout(TIMEOUT).expect("it hangs")
}

/// Runs `body` in a thread, which sends the result.
fn begin<R: Send + 'static>(body: impl FnOnce() -> R + Send + 'static) -> Receiver<R> {
    let (done, ended) = channel();
    let run = move || done.send(body()).unwrap();
    thread::Builder::new().spawn(run).unwrap();
    ended
}

/// Checks that the address is free, which means that no thread holds the socket.
fn must_be_free(address: SocketAddr) {
    UdpSocket::bind(address).unwrap();
}

#[test]
fn stop_before_start() {
    let transport = bind(LOOPBACK);
    let address = transport.local_addr();
    let transport = must_end(move || {
        transport.stop(&Outside::claim("test"));
        transport
    });
    drop(transport);
    must_be_free(address);
}

#[test]
fn stop_while_the_receiver_waits() {
    let mut listen = vec![LOOPBACK, "0.0.0.0:0"];
    if UdpSocket::bind("[::1]:0").is_ok() {
        listen.extend(["[::1]:0", "[::]:0"]);
    }
    for listen in listen {
        // In some of these runs, the receiver has not begun to wait.
        for _ in 0..20 {
            let transport = bind(listen);
            let address = transport.local_addr();
            let node = start(MemoryStorage::new(), transport);
            must_end(move || node.shutdown()).unwrap();
            must_be_free(address);
        }
    }
}

#[test]
fn stop_while_datagrams_flood_in() {
    let transport = bind(LOOPBACK);
    let address = transport.local_addr();
    let node = start(MemoryStorage::new(), transport);
    let over = Arc::new(AtomicBool::new(false));
    let (began, begun) = channel();
    let flood = {
        let over = over.clone();
        move || {
            let socket = socket();
            let mut sent = 0;
            while !over.load(Ordering::Relaxed) {
                // This fails once the socket is closed.
                let _ = socket.send_to(&[0; 100], address);
                sent += 1;
                if sent == 1000 {
                    began.send(()).unwrap();
                }
            }
        }
    };
    let flood = thread::Builder::new().spawn(flood).unwrap();
    begun.recv_timeout(TIMEOUT).unwrap();
    let stopped = must_end(move || node.shutdown());
    over.store(true, Ordering::Relaxed);
    flood.join().unwrap();
    stopped.unwrap();
    must_be_free(address);
}

/// A storage that signals the begin of a write, runs `meanwhile`, and records the end.
fn disk(
    mut meanwhile: impl FnMut(&Outside) + Send + 'static,
) -> (HookedStorage, Receiver<()>, Arc<AtomicBool>) {
    let ((begins, begun), ended) = (channel(), Arc::new(AtomicBool::new(false)));
    let ends = ended.clone();
    // The storage is not new, so the start of the node writes nothing.
    let founders = Members::voting([NodeId(1), NodeId(2)]);
    let stored = Stored::default().with_founders(Some(founders));
    let storage = HookedStorage::new(SharedStorage::new(stored)).on_write(move |_, outside, _| {
        assert_eq!(thread::current().name(), Some("receiver"));
        begins.send(()).unwrap();
        meanwhile(outside);
        ends.store(true, Ordering::SeqCst);
        Ok(())
    });
    (storage, begun, ended)
}

#[test]
fn stop_during_a_write() {
    let transport = bind(LOOPBACK);
    let address = transport.local_addr();
    let (go, wait) = channel::<()>();
    let (disk, begun, ended) = disk(move |_| wait.recv_timeout(TIMEOUT).unwrap());
    let node = start(disk, transport);
    ask_for_vote(address);
    begun.recv_timeout(TIMEOUT).unwrap();
    let (stops, stopping) = channel();
    let stop = begin(move || {
        stops.send(()).unwrap();
        node.shutdown()
    });
    stopping.recv_timeout(TIMEOUT).unwrap();
    go.send(()).unwrap();
    stop.recv_timeout(TIMEOUT).expect("it hangs").unwrap();
    assert!(
        ended.load(Ordering::SeqCst),
        "stopped in the middle of a write"
    );
    must_be_free(address);
}

#[test]
fn stop_by_the_receiver_itself() {
    let transport = Arc::new(bind(LOOPBACK));
    let address = transport.local_addr();
    let mut shared = Some(transport.clone());
    let (disk, begun, ended) = disk(move |outside| shared.take().unwrap().stop(outside));
    let node = start(disk, transport);
    ask_for_vote(address);
    begun.recv_timeout(TIMEOUT).unwrap();
    must_end(move || node.shutdown()).unwrap();
    assert!(ended.load(Ordering::SeqCst), "stop waited for the receiver");
    must_be_free(address);
}

#[test]
fn stop_twice() {
    let transport = Arc::new(bind(LOOPBACK));
    let address = transport.local_addr();
    let node = start(MemoryStorage::new(), transport.clone());
    must_end(move || node.shutdown()).unwrap();
    let transport = must_end(move || {
        transport.stop(&Outside::claim("test"));
        transport
    });
    drop(transport);
    must_be_free(address);
}

#[test]
fn a_clone_that_was_not_started_stops_nothing() {
    let transport = bind(LOOPBACK);
    let handle = transport.clone();
    let address = transport.local_addr();
    let node = start(MemoryStorage::new(), transport);
    must_end(move || handle.stop(&Outside::claim("test")));
    query_status(address, CLUSTER, TIMEOUT).expect("the node still responds");
    must_end(move || node.shutdown()).unwrap();
}

/// Messages that do not fit into a datagram have a thread of their own.
#[test]
fn a_clone_that_was_not_started_does_not_stop_long_messages() {
    let peer = socket();
    let peers = BTreeMap::from([(NodeId(2), peer.local_addr().unwrap())]);
    let transport = bind(LOOPBACK).with_peers(peers);
    let handle = transport.clone();
    let node = start(MemoryStorage::new(), transport);
    let outside = Outside::claim("test");
    handle.stop(&outside);
    let entry = Entry {
        term: Term(1),
        time: Time::ZERO,
        payload: Payload::Command(vec![7; 5000].into()),
    };
    let body = Body::AppendEntries {
        prev: Position::default(),
        entries: [entry].into_iter().collect(),
        commit: 0,
        beat: HeartbeatRound::default(),
    };
    let (from, to, term) = (NodeId(1), NodeId(2), Term(1));
    handle.send(
        &outside,
        &[Message {
            from,
            to,
            term,
            body,
        }],
    );
    let mut buffer = [0; 2 * SAFE_DATAGRAM];
    let received = peer.recv_from(&mut buffer);
    let (length, _) = received.expect("the message is not sent");
    let part = codec::decode_part(&buffer[..length], CLUSTER);
    assert!(matches!(part, Ok(Some((_, _, Part::Greeting { .. })))));
    must_end(move || node.shutdown()).unwrap();
}
