//! Five whole nodes and a client's socket, with the faults of one cell. Time passes only while the
//! client waits, and every message takes one step.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use biglock::raft::Body;
use biglock::{Clock, Config, Inbox, MemoryStorage, Message, Node, NodeId, Outside, Term};
use biglock_doubles::network::VirtualNetwork;
use biglock_doubles::{HookedTransport, manual_time, watchdog};
use biglock_udp::codec::{self, SAFE_DATAGRAM};
use biglock_udp::internals::{ClientDatagrams, ClientSystem, Datagrams, HostLookups, Received};
use biglock_udp::{Client, ClientConfig, NodeAddress, UdpConfig};

use super::{Caller, Cell, Fault, Situation, TARGET};
use crate::virtual_time::host::{Host, Socket};
use crate::virtual_time::network::address;

const STEP: Duration = Duration::from_millis(5);
const CLIENT: usize = 5;

/// Bits of a request ID that are zero in a client's first 255 requests.
const SPARE_BITS: u64 = 0xffff_ff00;

struct Server {
    node: Node,
    inbox: Inbox,
    sent: mpsc::Receiver<Message>,
    /// Serves the client. The nodes' own messages bypass it, so that they can be filtered by kind.
    host: Host,
}

pub struct Site {
    cell: Cell,
    servers: Vec<Server>,
    client: Socket,
    /// The client's requests and replies, each with its sender and receiver.
    network: VirtualNetwork<(usize, usize, Vec<u8>)>,
    datagrams: u64,
    has_begun: bool,
    has_sent_timeout_now: bool,
    /// The terms that the target has started at a leader's request.
    pub campaigns: Vec<Term>,
}

#[derive(Clone)]
pub struct SharedSite(Arc<Mutex<Site>>);

impl Server {
    fn start(id: u64, clock: Clock) -> Server {
        let mut config = Config::new(id, 1..=5);
        (config.clock, config.seed) = (Clock::manual(), Some(id));
        let ((started, inbox), (outgoing, sent)) = (mpsc::channel(), mpsc::channel());
        let transport = HookedTransport::unconnected()
            .on_start(move |_, inbox| {
                started.send(inbox).unwrap();
                Ok(())
            })
            .on_send(move |_, _, messages| {
                for message in messages {
                    let _ = outgoing.send(message.clone());
                }
            });
        let node = watchdog::start_node(config, MemoryStorage::new(), transport, ()).unwrap();
        let inbox = inbox.recv().unwrap();
        let config = UdpConfig::new(NodeId(id), 1, address(id as usize - 1));
        Server {
            host: Host::new(config, inbox.clone(), clock, id),
            node,
            inbox,
            sent,
        }
    }
}

impl Site {
    pub fn node(&self, id: NodeId) -> &Node {
        &self.servers[id.0 as usize - 1].node
    }

    pub fn run_for(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            self.step();
        }
    }

    fn step(&mut self) {
        let sockets = self.servers.iter().map(|server| &*server.host.socket);
        let sent = Vec::from_iter(sockets.chain([&self.client]).map(Socket::take_sent));
        for (from, parcels) in sent.into_iter().enumerate() {
            for (to, datagrams) in parcels {
                self.carry(from, usize::from(to.port()) - 1, datagrams.concat());
            }
        }
        let messages = Vec::from_iter(self.servers.iter().flat_map(|it| it.sent.try_iter()));
        for message in messages {
            if self.passes(&message) {
                let server = &self.servers[message.to.0 as usize - 1];
                server.inbox.deliver(&mut Outside::caller(), message);
                manual_time::settle(&server.node);
            }
        }
        let until = self.network.now() + STEP;
        while let Some((from, to, datagram)) = self.network.advance(until) {
            let parcel = (address(from), vec![datagram]);
            match self.servers.get_mut(to) {
                Some(server) => server.host.receive(parcel),
                None => self.client.arrive(parcel),
            }
        }
        for server in &mut self.servers {
            manual_time::tick(&server.node, until.as_nanos() / 1_000_000);
            // Any datagram makes the receiver look for a leader change, and notify the client.
            server.host.receive((address(CLIENT), vec![vec![0]]));
        }
    }

    fn carry(&mut self, from: usize, to: usize, mut datagram: Vec<u8>) {
        self.datagrams += 1;
        if self.cell.caller == Caller::OfOldNodes {
            datagram = self.renumber(&datagram);
        }
        let steps: &[u32] = match self.cell.fault {
            _ if self.cell.situation.is_target_down() && to as u64 + 1 == TARGET.0 => &[],
            Fault::Lost(number) if number == self.datagrams => &[],
            Fault::Late(number) if number == self.datagrams => &[40],
            Fault::Duplicates { steps } => &[1, steps],
            _ => &[1],
        };
        for &steps in steps {
            let arrival = self.network.now() + STEP * steps;
            self.network.schedule(arrival, (from, to, datagram.clone()));
        }
    }

    /// Gives each retry a new request ID, and restores the ID in the reply. The nodes then cannot
    /// count attempts.
    fn renumber(&self, datagram: &[u8]) -> Vec<u8> {
        let buffer = &mut [0; SAFE_DATAGRAM];
        if let Ok((from, mut reply)) = codec::decode_client_reply(datagram, 1) {
            reply.xid &= !SPARE_BITS;
            let encoded = codec::encode_client_reply(buffer, 1, from, &reply);
            return encoded.unwrap().to_vec();
        }
        let mut request = codec::decode_client_request(datagram, 1).unwrap().unwrap();
        request.xid |= self.datagrams << SPARE_BITS.trailing_zeros();
        let encoded = codec::encode_client_request(buffer, 1, &request);
        let mut datagram = encoded.unwrap().to_vec();
        codec::accept_long_reply(&mut datagram);
        datagram
    }

    fn passes(&mut self, message: &Message) -> bool {
        let Message { from, to, term, .. } = *message;
        let (is_campaign, is_handed_over) = match message.body {
            Body::RequestVote { handed_over, .. } => (true, handed_over),
            Body::PreVote { .. } => (true, false),
            _ => (false, false),
        };
        if !self.has_begun {
            return !is_campaign || from == NodeId(1);
        }
        if is_handed_over && !self.campaigns.contains(&term) {
            self.campaigns.push(term);
        }
        let is_first_timeout_now = matches!(message.body, Body::TimeoutNow)
            && !std::mem::replace(&mut self.has_sent_timeout_now, true);
        let [has_node_1, has_target] = [NodeId(1), TARGET].map(|id| from == id || to == id);
        let is_vote_for_target = to == TARGET && matches!(message.body, Body::VoteReply { .. });
        match self.cell.situation {
            Situation::Healthy => true,
            Situation::TimeoutNowLost => !is_first_timeout_now,
            Situation::LeaderCutOff => !has_node_1,
            Situation::LeaderReelected => match message.body {
                Body::PreVote { .. } => from == NodeId(1),
                Body::PreVoteReply { .. } => true,
                _ => term > Term(1),
            },
            Situation::FirstCampaignFails => !is_vote_for_target || term > Term(2),
            Situation::Star => has_node_1,
            Situation::ReachesOnlyNode1 if is_campaign && from == NodeId(1) => false,
            Situation::ReachesOnlyNode1 => has_node_1 || !has_target,
            Situation::GetsNoVotes => !is_vote_for_target,
            Situation::Down | Situation::JustCrashed => !has_target,
            Situation::Lagging => match &message.body {
                Body::AppendEntries { entries, .. } => to != TARGET || entries.is_empty(),
                _ => true,
            },
        }
    }
}

impl SharedSite {
    /// Elects node 1 in term 1, and then brings about the cell's situation.
    pub fn new(cell: Cell) -> SharedSite {
        let network = VirtualNetwork::default();
        let mut site = Site {
            cell,
            servers: Vec::from_iter((1..=5).map(|id| Server::start(id, network.clock()))),
            client: Socket::new(false),
            network,
            datagrams: 0,
            has_begun: false,
            has_sent_timeout_now: false,
            campaigns: Vec::new(),
        };
        site.run_for(Duration::from_millis(400));
        site.has_begun = true;
        if matches!(cell.situation, Situation::Down | Situation::Lagging) {
            drop(site.node(NodeId(1)).propose("missed").unwrap());
            site.run_for(Duration::from_millis(400));
        }
        assert!(site.node(NodeId(1)).is_leader());
        SharedSite(Arc::new(Mutex::new(site)))
    }

    pub fn client(&self, timeout: Duration) -> Client {
        let servers = (1..=5).map(NodeId).zip((0..5).map(address));
        let mut config = ClientConfig::new(1, servers);
        config.insecure = true;
        config.timeout = timeout;
        let clock = self.lock().network.clock();
        let system = ClientSystem::with_one_socket(self.clone(), (address(CLIENT), 1), clock);
        Client::over(config, system).unwrap()
    }

    pub fn lock(&self) -> MutexGuard<'_, Site> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Server {
    /// A shutdown would wait for a successor, on a clock that no longer advances.
    fn drop(&mut self) {
        let node = self.node.internals();
        node.stop(&mut Outside::caller(), biglock::Stopped::Shutdown);
    }
}

impl Datagrams for SharedSite {
    fn send(&self, bytes: &[u8], to: SocketAddr, own: Option<IpAddr>) -> io::Result<()> {
        self.lock().client.send(bytes, to, own)
    }

    fn receive(&self, _: &mut [u8], _: bool) -> io::Result<Received> {
        panic!("the client waits without a timeout");
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        self.lock().client.receive_now(buffer)
    }

    fn is_congested(&self) -> bool {
        false
    }

    fn receive_buffer(&self) -> usize {
        self.lock().client.receive_buffer()
    }
}

impl ClientDatagrams for SharedSite {
    fn receive_within(&self, buffer: &mut [u8], _: Duration) -> io::Result<Received> {
        let received = self.receive_now(buffer).or_else(|| {
            self.lock().step();
            self.receive_now(buffer)
        });
        received.ok_or(io::ErrorKind::TimedOut.into())
    }

    fn next_closed_port(&self) -> Option<SocketAddr> {
        None
    }
}

impl HostLookups for SharedSite {
    fn begin(&self, name: &NodeAddress) {
        panic!("the client looks up {name}");
    }

    fn next(&self, _: Duration) -> Option<(NodeAddress, io::Result<Vec<SocketAddr>>)> {
        None
    }
}
