use std::net::UdpSocket;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use biglock::{Clock, Config, MemoryStorage, Node, NodeId, Outside};

use super::*;
use crate::codec::Counters;
use crate::link::system::OperatingSystem;
use crate::socket::Socket;

/// The limit for every wait; only a test that hangs reaches it.
const TIMEOUT: Duration = Duration::from_secs(20);

fn bind(listen: &str) -> UdpTransport {
    let mut config = UdpConfig::new(NodeId(1), 1, listen.parse().unwrap());
    config.insecure = true;
    UdpTransport::bind(config).unwrap()
}

/// Callers rely on inference: a generic parameter in place of `NodeId` would not compile here.
#[test]
fn the_type_of_the_id_is_inferred() {
    let listen = "127.0.0.1:0".parse().unwrap();
    assert_eq!(UdpConfig::new(1.into(), 1, listen).id, NodeId(1));
    let parsed = serde_json::from_str("2").unwrap();
    assert_eq!(UdpConfig::new(parsed, 1, listen).id, NodeId(2));
}

/// Node 1 of two. Its clock stands still, so its receiver only waits for datagrams.
fn start(transport: UdpTransport) -> Node {
    let mut config = Config::new(1, [1, 2]);
    config.clock = Clock::manual();
    Node::start(config, MemoryStorage::new(), transport, ()).unwrap()
}

fn must_stop(node: Node) {
    let (stopped, stops) = mpsc::channel();
    let stop = move || stopped.send(node.shutdown()).unwrap();
    thread::Builder::new().spawn(stop).unwrap();
    stops.recv_timeout(TIMEOUT).expect("stop hangs").unwrap();
}

/// The datagram may arrive before or after the receiver begins to wait.
fn wakes_receiver(listen: &str) {
    for _ in 0..20 {
        // Without a timeout, only the datagram can wake the receiver.
        let socket = Arc::new(Socket::bind(listen.parse().unwrap()).unwrap());
        let config = UdpConfig::new(NodeId(1), 1, socket.udp.local_addr().unwrap());
        let system = Arc::new(OperatingSystem);
        let link = config
            .into_link(socket.clone(), system, Clock::manual())
            .unwrap();
        let (awake, woken) = mpsc::channel();
        let receive = move || awake.send(socket.udp.recv_from(&mut [0; 9])).unwrap();
        thread::Builder::new().spawn(receive).unwrap();
        link.wake_receiver();
        let woken = woken.recv_timeout(TIMEOUT);
        let (length, _) = woken.expect("the receiver did not wake").unwrap();
        assert_eq!(length, 0);
    }
}

#[test]
fn an_empty_datagram_wakes_the_receiver() {
    wakes_receiver("127.0.0.1:0");
    wakes_receiver("0.0.0.0:0");
    if UdpSocket::bind("[::1]:0").is_ok() {
        wakes_receiver("[::1]:0");
        wakes_receiver("[::]:0");
    }
}

#[test]
fn the_receiver_stops_even_if_the_wake_up_datagram_is_lost() {
    let elsewhere = UdpSocket::bind("127.0.0.1:0").unwrap();
    elsewhere.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut transport = bind("127.0.0.1:0");
    // Simulates an address that now belongs to another machine.
    Arc::get_mut(&mut transport.link).unwrap().local = elsewhere.local_addr().unwrap();
    let link = transport.link.clone();
    must_stop(start(transport));
    let (length, _) = elsewhere.recv_from(&mut [0; 9]).unwrap();
    assert_eq!(length, 0, "the wake-up datagram");
    assert_eq!(link.counts.snapshot(), Counters::default());
}

/// A socket that always fails, and cannot even receive the wake-up datagram. `stop` must also end
/// the pauses between the attempts.
#[test]
#[cfg(unix)]
fn a_socket_that_always_fails_is_counted_and_stops() {
    let mut transport = bind("127.0.0.1:0");
    let no_socket = std::fs::File::open("/dev/null").unwrap();
    let mut socket = Socket::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    socket.udp = std::os::fd::OwnedFd::from(no_socket).into();
    let socket: Arc<dyn crate::socket::Datagrams> = Arc::new(socket);
    Arc::get_mut(&mut transport.link).unwrap().socket = Arc::downgrade(&socket);
    let link = transport.link.clone();
    let node = start(transport);
    while link.counts.snapshot().receive_errors < 4 {
        thread::yield_now();
    }
    must_stop(node);
    let counters = link.counts.snapshot();
    assert_eq!(counters.dropped() + counters.delivered, 0, "{counters}");
}

#[test]
fn a_panic_under_the_lock_of_the_transport_stops_the_node() {
    let transport = bind("127.0.0.1:0");
    let node = start(transport.clone());
    let fail = move || {
        transport
            .link
            .enter(&mut Outside::caller(), "test", |_| panic!("on purpose"))
    };
    let failed: thread::Result<()> = thread::Builder::new().spawn(fail).unwrap().join();
    assert!(failed.is_err());
    let waited = node.wait_for_leader(TIMEOUT);
    assert!(matches!(waited, Err(biglock::WaitError::Stopped(_))));
}

#[test]
fn nodes_and_clients_need_keys_or_insecure_even_on_loopback() {
    let start = |listen: &str, has_keys: bool, insecure| {
        let keys = has_keys.then(|| crate::Keys::generate().unwrap());
        let mut node = UdpConfig::new(NodeId(1), 1, listen.parse().unwrap());
        (node.keys, node.insecure) = (keys.clone(), insecure);
        let mut client = crate::ClientConfig::new(1, [(NodeId(1), ([127, 0, 0, 1], 1).into())]);
        (client.keys, client.insecure) = (keys, insecure);
        [
            UdpTransport::bind(node).err().map(|why| why.to_string()),
            crate::Client::connect(client)
                .err()
                .map(|why| why.to_string()),
        ]
    };
    for listen in ["127.0.0.1:0", "0.0.0.0:0"] {
        for why in start(listen, false, false) {
            let why = why.expect("a refusal");
            for remedy in ["Keys::create", "Keys::generate", "keygen", "::insecure"] {
                assert!(why.contains(remedy), "{why}");
            }
        }
        assert_eq!(start(listen, true, false), [None, None]);
        assert_eq!(start(listen, false, true), [None, None]);
    }
}
