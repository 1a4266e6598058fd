//! Each wrong argument of `Node::start` or `UdpConfig` gets one warning, and a correct cluster gets
//! none. All threads log to one subscriber, so these tests have their own program, and take turns.

mod common;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use biglock::kv::{Command, KvStore};
use biglock::raft::{Body, ChangeRefused};
use biglock::typed::{self, Typed};
use biglock::{
    Applied, Bytes, Change, ChangeError, Config, DiskStorage, LocalNetwork, MemoryStorage, Message,
    Node, NodeId, Outside, StateMachine, Storage, Term, Time, Transport,
};
use biglock_udp::{Client, ClientConfig, ClientError, UdpTransport};
use common::{TIMEOUT, addresses, bind};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

struct Lines(Sender<String>);

impl io::Write for &Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        if text.contains("biglock::wiring") {
            let _ = self.0.send(text.into());
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The turn of one test.
struct Warnings(MutexGuard<'static, Receiver<String>>);

impl Warnings {
    fn begin() -> Warnings {
        static LINES: LazyLock<Mutex<Receiver<String>>> = LazyLock::new(|| {
            let (sender, lines) = channel();
            tracing_subscriber::fmt()
                .with_writer(Arc::new(Lines(sender)))
                .init();
            Mutex::new(lines)
        });
        let lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
        lines.try_iter().for_each(drop);
        Warnings(lines)
    }

    /// Waits for a warning with each text. No other may follow while `then` runs.
    #[track_caller]
    fn expect(&self, texts: &[&str], then: impl FnOnce()) {
        let mut lines = Vec::from_iter(texts.iter().flat_map(|_| self.0.recv_timeout(TIMEOUT)));
        then();
        lines.extend(self.0.try_iter());
        let is_logged = |text: &&str| lines.iter().any(|line| line.contains(text));
        assert!(
            lines.len() == texts.len() && texts.iter().all(is_logged),
            "{texts:?}: {lines:#?}"
        );
    }
}

fn until(mut holds: impl FnMut() -> bool) {
    let pause = Duration::from_millis(5);
    for _ in 0..TIMEOUT.as_millis() / pause.as_millis() {
        if holds() {
            return;
        }
        thread::park_timeout(pause);
    }
    panic!("the condition never holds");
}

/// Lets each node campaign several more times, and then stops them.
fn campaign<const N: usize>(nodes: [Node; N]) {
    let goals = nodes
        .each_ref()
        .map(|node| node.metrics().pre_votes_started + 6);
    for (node, goal) in nodes.iter().zip(goals) {
        until(|| node.metrics().pre_votes_started >= goal);
    }
}

/// A node of two, with short timeouts.
fn one_of_two(id: u64, transport: impl Transport + 'static) -> Node {
    let mut config = Config::new(id, [1, 2]);
    config.heartbeat_interval = Duration::from_millis(10);
    config.election_timeout_min = Duration::from_millis(30);
    config.election_timeout_max = Duration::from_millis(60);
    Node::start(config, MemoryStorage::new(), transport, ()).unwrap()
}

/// The only voter of a cluster, after its replay.
fn alone(
    id: u64,
    storage: impl Storage + 'static,
    transport: impl Transport + 'static,
    machine: impl StateMachine + 'static,
) -> Node {
    let node = Node::start(Config::new(id, [id]), storage, transport, machine).unwrap();
    until(|| node.read_barrier().is_ok());
    node
}

fn with_peer(transport: UdpTransport, id: u64, address: SocketAddr) -> UdpTransport {
    transport.with_peers(BTreeMap::from([(NodeId(id), address)]))
}

fn pair(transports: [UdpTransport; 2]) -> [Node; 2] {
    let peers = addresses(&transports);
    let [first, second] = transports.map(|transport| transport.with_peers(peers.clone()));
    [one_of_two(1, first), one_of_two(2, second)]
}

#[test]
fn a_missing_or_unusable_address_is_named() {
    let (warnings, own) = (Warnings::begin(), bind(1, 1));
    let at = |text: &str| with_peer(bind(1, 1), 2, text.parse().unwrap());
    let port = own.local_addr().port();
    for (transport, text) in [
        (
            bind(1, 1),
            "node 2 is a member, but this node has no address",
        ),
        (at("127.0.0.1:0"), "use the port that `local_addr`"),
        (at(&format!("[::1]:{port}")), "use one version of IP"),
        (
            with_peer(own.clone(), 2, own.local_addr()),
            "this node's address of node 2",
        ),
    ] {
        let node = one_of_two(1, transport);
        warnings.expect(&[text], || campaign([node]));
    }
}

#[test]
fn another_id_or_cluster_number_is_named() {
    let warnings = Warnings::begin();
    let nodes = pair([bind(1, 1), bind(3, 1)]);
    warnings.expect(&["node 2, but its transport was made for node 3"], || {
        campaign(nodes)
    });
    let nodes = pair([bind(1, 1), bind(2, 7)]);
    warnings.expect(&["cluster number 1, and", "cluster number 7, and"], || {
        campaign(nodes)
    });
    let node = alone(0, MemoryStorage::new(), bind(0, 1), ());
    warnings.expect(&["the id 0 marks a client"], || drop(node));

    let folder = TempDir::new().unwrap();
    let storage: Box<dyn Storage> = Box::new(DiskStorage::open(folder.path(), 2).unwrap());
    let node = alone(1, storage, LocalNetwork::new().transport(3), ());
    warnings.expect(&["opened for node 2", "made for node 3"], || drop(node));
}

#[test]
fn a_local_network_for_each_node_is_named() {
    let warnings = Warnings::begin();
    let node = one_of_two(1, LocalNetwork::new().transport(1));
    warnings.expect(&["a `LocalNetwork` of its own"], || campaign([node]));
    let network = LocalNetwork::new();
    warnings.expect(&[], || campaign([one_of_two(1, network.transport(1))]));
}

#[test]
fn messages_for_another_member_are_named() {
    let (warnings, outside) = (Warnings::begin(), &mut Outside::claim("test"));
    let (transport, mut config) = (bind(1, 1), Config::new(1, [1, 2, 3]));
    config.clock = biglock::Clock::manual();
    let address = transport.local_addr();
    let node = Node::start(config, MemoryStorage::new(), transport, ()).unwrap();
    let message = |to| Message {
        from: NodeId(2),
        to: NodeId(to),
        term: Term(0),
        body: Body::TimeoutNow,
    };
    with_peer(bind(2, 1), 3, address).send(outside, &[message(3)]);
    warnings.expect(
        &["are for node 3: correct its address in the peers of node 2"],
        || (),
    );
    // As a user's transport delivers them. Node 9 may have had this address before.
    for to in [9, 3, 3] {
        node.internals().receive(outside, message(to));
    }
    warnings.expect(&["delivers messages for node 3"], || drop(node));
}

#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl typed::Command for Count {
    type Reply = ();
}

impl typed::State for Count {
    type Command = Count;

    fn apply(&mut self, _: Applied, Count(number): Count) {
        self.0 += number;
    }
}

#[test]
fn a_state_that_applies_the_log_twice_is_named() {
    fn check<M: StateMachine + Clone + Default + 'static>(command: Bytes) {
        let (warnings, folder) = (Warnings::begin(), TempDir::new().unwrap());
        let run = |machine: &M| {
            let storage = DiskStorage::open(folder.path(), 1).unwrap();
            let node = alone(1, storage, bind(1, 1), machine.clone());
            node.propose(command.clone()).unwrap().wait().unwrap();
            node
        };
        let (mut first, second) = (M::default(), M::default());
        for _ in 0..2 {
            first.apply(Applied::at(100, Time::ZERO), &command);
        }
        warnings.expect(&[], || drop(run(&first)));
        drop(run(&first));
        warnings.expect(&["has already applied the log"], || drop(run(&first)));

        // A restore replaces the whole state, so that use is correct.
        run(&second).snapshot().unwrap();
        warnings.expect(&[], || (0..2).for_each(|_| drop(run(&second))));
    }
    check::<KvStore>(Command::append("word", "a").into());
    check::<Typed<Count>>(typed::encode(&Count(1)).unwrap());
}

#[test]
fn a_founder_is_refused_as_a_learner_until_it_joins_without_a_warning() {
    let (warnings, folder) = (Warnings::begin(), TempDir::new().unwrap());
    let storage = |name, id: u64| DiskStorage::open(folder.path().join(name), id).unwrap();
    let transports = [bind(1, 1), bind(2, 1), bind(2, 1)];
    let [leader_at, founder_at, joiner_at] = transports.each_ref().map(UdpTransport::local_addr);
    let [leader, founder, joiner] = transports;
    let leader = alone(1, storage("leader", 1), leader, KvStore::new());
    let founder = alone(2, storage("founder", 2), founder, KvStore::new());
    for node in [&leader, &founder] {
        node.propose(Command::put("a", "b"))
            .unwrap()
            .wait()
            .unwrap();
    }
    let id = NodeId(2);
    let add = |at: SocketAddr| {
        leader
            .change_members(&Change::AddLearner {
                id,
                address: at.to_string(),
            })
            .unwrap()
    };
    add(founder_at);
    let cause = "node 2 belongs to another cluster";
    until(|| match leader.change_members(&Change::Promote(id)) {
        Err(ChangeError::Refused(ChangeRefused::Address { why })) => why.contains(cause),
        other => other.map(|()| panic!("it was promoted")).is_ok(),
    });
    let mut client = Client::connect(ClientConfig::new(1, [(NodeId(1), leader_at)])).unwrap();
    until(|| match client.change_members(Change::Promote(id)) {
        Err(ClientError::Refused(why)) => !why.can_be_forced() && why.to_string().contains(cause),
        _ => false,
    });

    // The remedy. The new node learns the address of its leader.
    drop(founder);
    leader.change_members(&Change::Remove(id)).unwrap();
    let joiner = Node::start(
        Config::joining(2),
        storage("joiner", 2),
        joiner,
        KvStore::new(),
    )
    .unwrap();
    add(joiner_at);
    until(|| {
        let promoted = leader.change_members(&Change::Promote(id));
        assert!(!format!("{promoted:?}").contains(cause), "{promoted:?}");
        joiner.status().members.contains(&id)
    });
    warnings.expect(&[], || drop((leader, joiner)));
}
