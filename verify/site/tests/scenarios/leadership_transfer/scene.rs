//! Five nodes and a client, with the faults of one cell. Every datagram takes one step.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::node::Responder;
use biglock::raft::{Body, Payload};
use biglock::{Config, MemoryStorage, Message, NodeId, Outside, Term};
use biglock_site::{Datagram, Machine, Scenario, Setup, Site, locked};
use biglock_udp::codec::{self, SAFE_DATAGRAM};
use biglock_udp::{Client, ClientConfig, UdpConfig};

use super::{Caller, Cell, Fault, Situation, TARGET};

const STEP: Duration = Duration::from_millis(5);

/// A port of the clients' host that a test uses without a client.
pub const RAW: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 100)), 9000);

/// Bits of a request ID that are zero in a client's first 255 requests.
const SPARE_BITS: u64 = 0xffff_ff00;

pub struct Scene {
    cell: Cell,
    site: Site,
    filter: Arc<Mutex<Filter>>,
    /// Counts the client's requests and replies.
    datagrams: u64,
    /// What has arrived at the address `RAW`.
    pub replies: Vec<Vec<u8>>,
}

/// Drops the nodes' messages by their kind.
#[derive(Default)]
struct Filter {
    /// `None` until node 1 leads.
    situation: Option<Situation>,
    has_sent_timeout_now: bool,
    /// The terms that the target has started at a leader's request.
    campaigns: Vec<Term>,
}

pub fn address(id: NodeId) -> SocketAddr {
    ([192, 0, 2, id.0 as u8], 4000).into()
}

fn servers() -> impl Iterator<Item = (NodeId, SocketAddr)> {
    (1..=5).map(|id| (NodeId(id), address(NodeId(id))))
}

impl Scene {
    /// Elects node 1 in term 1, and then brings about the cell's situation.
    pub fn new(cell: Cell) -> Scene {
        let mut scene = Scene {
            cell,
            site: Site::new(1),
            filter: Arc::default(),
            datagrams: 0,
            replies: Vec::new(),
        };
        servers().for_each(|(id, _)| scene.start(id));
        scene.pass(Duration::from_millis(400));
        locked(&scene.filter).situation = Some(cell.situation);
        if matches!(cell.situation, Situation::Down | Situation::Lagging) {
            let missed = (
                Payload::Command("missed".into()),
                Responder::call(|_, _| ()),
            );
            let (_, result) =
                (scene.machine(NodeId(1)).node()).propose(&mut Outside::caller(), [missed]);
            result.unwrap();
            scene.pass(Duration::from_millis(400));
        }
        assert!(scene.machine(NodeId(1)).leads());
        scene
    }

    fn start(&mut self, id: NodeId) {
        let (mut udp, filter) = (UdpConfig::new(id, 1, address(id)), self.filter.clone());
        (udp.peers, udp.check_processes) = (servers().collect(), false);
        let setup = Setup {
            node: Config::new(id.0, 1..=5),
            udp,
            storage: Box::new(MemoryStorage::new()),
            machine: Box::new(()),
            reader: Box::new(|_| "".into()),
            hooks: Box::new(|transport| {
                transport.on_send(move |udp, outside, messages| {
                    let passed = messages.iter().filter(|it| locked(&filter).passes(it));
                    udp.send(outside, &Vec::from_iter(passed.cloned()));
                })
            }),
        };
        self.site.start(setup, id.0).unwrap();
    }

    pub fn machine(&mut self, id: NodeId) -> &mut Machine {
        self.site.machines.get_mut(&address(id)).unwrap()
    }

    pub fn campaigns(&self) -> usize {
        locked(&self.filter).campaigns.len()
    }

    pub fn client(&self, timeout: Duration) -> Client {
        let mut config = ClientConfig::new(1, servers());
        (config.insecure, config.timeout) = (true, timeout);
        self.site.system.client(config, RAW.ip())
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
}

impl Scenario for Scene {
    fn site(&mut self) -> &mut Site {
        &mut self.site
    }

    fn on_send(&mut self, mut datagram: Datagram) {
        if datagram.from.ip() != RAW.ip() && datagram.to.ip() != RAW.ip() {
            return self.site.carry(STEP, datagram);
        }
        self.datagrams += 1;
        if self.cell.caller == Caller::OfOldNodes {
            datagram.bytes = self.renumber(&datagram.bytes);
        }
        let steps: &[u32] = match self.cell.fault {
            _ if self.cell.situation.is_target_down() && datagram.to == address(TARGET) => &[],
            Fault::Lost(number) if number == self.datagrams => &[],
            Fault::Late(number) if number == self.datagrams => &[40],
            Fault::Duplicates { steps } => &[1, steps],
            _ => &[1],
        };
        for &steps in steps {
            self.site.carry(STEP * steps, datagram.clone());
        }
    }

    fn on_arrival(&mut self, datagram: Datagram) {
        match datagram.to {
            RAW => self.replies.push(datagram.bytes),
            _ => self.site.deliver(datagram),
        }
    }
}

impl Filter {
    fn passes(&mut self, message: &Message) -> bool {
        let Message { from, to, term, .. } = *message;
        let (is_campaign, is_handed_over) = match message.body {
            Body::RequestVote { handed_over, .. } => (true, handed_over),
            Body::PreVote { .. } => (true, false),
            _ => (false, false),
        };
        let Some(situation) = self.situation else {
            return !is_campaign || from == NodeId(1);
        };
        if is_handed_over && !self.campaigns.contains(&term) {
            self.campaigns.push(term);
        }
        let is_first_timeout_now = matches!(message.body, Body::TimeoutNow)
            && !std::mem::replace(&mut self.has_sent_timeout_now, true);
        let [has_node_1, has_target] = [NodeId(1), TARGET].map(|id| from == id || to == id);
        let is_vote_for_target = to == TARGET && matches!(message.body, Body::VoteReply { .. });
        match situation {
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
