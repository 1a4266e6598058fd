//! A network that loses the answer to a request and duplicates the request. The client has sent the
//! request only once, and the answer to the second copy does not show what the first copy did.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use biglock::raft::{Change, MAX_REPLY_BYTES};
use biglock::{Applied, Config, MemoryStorage, NodeId, RestoreError, SessionRequest, StateMachine};
use biglock_doubles::udp::FakeServer;
use biglock_doubles::watchdog::start_node;
use biglock_udp::codec::{self, AnyAsk, ClientRequest, Outcome};
use biglock_udp::{Client, ClientError};
use bytes::Bytes;

use crate::cluster::{CLUSTER, Cluster, bind};
use crate::common::{TIMEOUT, client_config, loopback};
use crate::fake_node::request;

/// Simulates such a network in front of a server. For each request of this kind, the first answer
/// is lost, and the request is sent again.
fn network(server: SocketAddr, kind: fn(&AnyAsk) -> bool) -> FakeServer {
    // The requests whose answer has not been lost yet.
    let mut requests: BTreeMap<u64, Option<Vec<u8>>> = BTreeMap::new();
    FakeServer::relay(None, server, move |datagram| {
        if !datagram.is_reply {
            let ClientRequest { xid, ask, .. } = request(datagram.bytes).unwrap();
            if kind(&ask) {
                requests.entry(xid).or_insert(Some(datagram.bytes.to_vec()));
            }
            return datagram.forward();
        }
        let (_, reply) = codec::decode_client_reply(datagram.bytes, CLUSTER).unwrap();
        let first = requests.get_mut(&reply.xid).and_then(Option::take);
        match (first, reply.outcome) {
            // This copy had no effect.
            (Some(request), Outcome::NotLeader { .. } | Outcome::Busy) => {
                requests.insert(reply.xid, Some(request));
                datagram.forward();
            }
            (Some(request), _) => datagram.send_back(&request),
            (None, _) => datagram.forward(),
        }
    })
}

fn client(network: &FakeServer) -> Client {
    let mut config = client_config(CLUSTER, [(NodeId(1), network.address)]);
    config.timeout = TIMEOUT;
    Client::connect(config).unwrap()
}

/// Counts its commands. Its replies are too long for a session to store.
struct Verbose(Arc<AtomicU32>);

impl StateMachine for Verbose {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        self.0.fetch_add(1, Ordering::SeqCst);
        vec![0; MAX_REPLY_BYTES as usize].into()
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// The command runs, and its reply is so long that the cluster ends the session.
#[test]
fn a_command_that_ended_its_session_does_not_run_again() {
    let runs = Arc::new(AtomicU32::new(0));
    let transport = bind(1, loopback());
    let server = transport.local_addr();
    let verbose = Verbose(runs.clone());
    let node = start_node(
        Config::new(1, [1]),
        MemoryStorage::new(),
        transport,
        verbose,
    )
    .unwrap();
    node.wait_for_leader(TIMEOUT).unwrap();
    let network = network(server, |ask| {
        matches!(ask, AnyAsk::Session(SessionRequest::Call { .. }))
    });
    let error = client(&network).call("once").unwrap_err();
    assert_eq!(runs.load(Ordering::SeqCst), 1, "the command ran once");
    assert!(
        matches!(error, ClientError::AnswerTooLarge { .. }),
        "{error}"
    );
    assert!(error.may_have_run());
}

/// The second copy is refused because the first has made the change.
#[test]
fn a_duplicated_change_counts_as_made() {
    let cluster = Cluster::start(1);
    let network = network(cluster.addresses[&NodeId(1)], |ask| {
        matches!(ask, AnyAsk::Change(_))
    });
    // A node that never answers.
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let (id, address) = (NodeId(4), silent.local_addr().unwrap().to_string());
    let client = client(&network);
    client
        .change_members(Change::AddLearner { id, address })
        .unwrap();
    let (members, _) = client.members().unwrap();
    assert!(members.contains_key(&id));
    client.change_members(Change::Remove(id)).unwrap();
    let (members, _) = client.members().unwrap();
    assert!(!members.contains_key(&id));
}

/// The network keeps a copy of each membership request, and delivers them all at the end.
#[test]
fn a_late_copy_neither_undoes_a_later_change_nor_makes_a_refused_one() {
    let cluster = Cluster::start(1);
    let (server, copies) = (
        cluster.addresses[&NodeId(1)],
        Arc::new(Mutex::new(Vec::new())),
    );
    let kept = copies.clone();
    let network = FakeServer::relay(None, server, move |datagram| {
        let is_change = |ask| matches!(ask, AnyAsk::Change(_) | AnyAsk::Move { .. });
        if !datagram.is_reply && is_change(request(datagram.bytes).unwrap().ask) {
            kept.lock().unwrap().push(datagram.bytes.to_vec());
        }
        datagram.forward();
    });
    let silent = [(); 3].map(|()| UdpSocket::bind(loopback()).unwrap());
    let [first, mistyped, corrected] = [0, 1, 2].map(|at| silent[at].local_addr().unwrap());
    let (client, id, address) = (client(&network), NodeId(4), first.to_string());
    client.move_member(4, mistyped.to_string()).unwrap_err();
    (client.change_members(Change::AddLearner { id, address })).unwrap();
    client.move_member(4, mistyped.to_string()).unwrap();
    let copies = copies.lock().unwrap().clone();
    client.move_member(4, corrected.to_string()).unwrap();

    let late = UdpSocket::bind(loopback()).unwrap();
    late.set_read_timeout(Some(TIMEOUT)).unwrap();
    for copy in copies {
        late.send_to(&copy, server).unwrap();
        late.recv(&mut [0; 1200]).unwrap();
        assert_eq!(client.members().unwrap().0[&id].address, Some(corrected));
    }
}
