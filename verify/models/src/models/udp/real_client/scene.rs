//! The clusters that a client talks to, and the network's part in the faults.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::Time;
use biglock_site::{Datagram, Scenario, Site, State, locked};
use biglock_udp::UdpConfig;
use biglock_udp::codec::{self, Outcome, Part};

use super::faults::Fault;
use super::machine::{self, Log, Owner};
use crate::models::udp::network::CLIENT;
use crate::models::udp::process::{CLUSTER, address, config};
use crate::world::World;

/// The one-way latency of every datagram.
pub(super) const LATENCY: Duration = Duration::from_millis(1);

/// The host number that the nodes see as the source of client datagrams forwarded by the proxy.
const PROXY: u64 = 99;

/// The time at which each kind of client outage ends.
#[derive(Default)]
pub(super) struct Outages {
    pub(super) requests: Time,
    /// Until this time, every send on the client's socket returns an error.
    pub(super) sends: Time,
    pub(super) replies: Time,
    /// Until this time, the client finds the ports of its own cluster and of the proxy closed.
    pub(super) ports: Time,
}

pub(super) struct Scene {
    pub(super) world: World,
    pub(super) site: Site,
    /// The cluster of the node at each address, and the logs of all nodes that have ever run.
    owners: BTreeMap<SocketAddr, Owner>,
    logs: Vec<(Owner, Log)>,
    /// Datagrams that are held back, each with the value of `ended_calls` at which it is released.
    pub(super) held: Vec<(u8, Datagram)>,
    pub(super) ended_calls: u8,
    /// The address of a proxy that forwards to the leader. If set, every host name resolves to it,
    /// and a firewall keeps the client from reaching the nodes directly.
    pub(super) service: Option<SocketAddr>,
    pub(super) lookup_time: Duration,
    pub(super) outages: Outages,
    /// Until this time, all datagrams between nodes are dropped.
    pub(super) isolated_until: Time,
    /// No node receives a datagram of the client before this time.
    pub(super) requests_wait_until: Time,
    /// How many bytes of fragmented replies each node has sent to the client.
    pub(super) fragment_bytes: BTreeMap<SocketAddr, usize>,
    /// The faults that may still be injected: one from each list, at any datagram to or from the
    /// client.
    pub(super) budget: Vec<&'static [Fault]>,
    pub(super) faults: Vec<(Time, Fault)>,
    /// The time at which all faults so far have worn off, so that the client can reach a leader.
    pub(super) calm_from: Time,
    /// `session` is the session ID in the client's latest command. `has_ended_session` is true once
    /// an injected fault has ended a session.
    pub(super) session: Option<u64>,
    pub(super) has_ended_session: bool,
    /// The datagrams and "port closed" errors that are waiting in the client's socket.
    pub(super) arrived: VecDeque<Datagram>,
    pub(super) closed_ports: VecDeque<SocketAddr>,
}

impl Scene {
    /// Starts a cluster of `nodes`, and runs it until node 1 leads. A single-node cluster is
    /// returned right after its election, before it has a cluster identity.
    pub(super) fn new(world: &World, nodes: &[UdpConfig]) -> Scene {
        let mut scene = Scene {
            world: world.clone(),
            site: Site::new(0),
            owners: BTreeMap::new(),
            logs: Vec::new(),
            held: Vec::new(),
            ended_calls: 0,
            service: None,
            lookup_time: LATENCY,
            outages: Outages::default(),
            isolated_until: Time::ZERO,
            requests_wait_until: Time::ZERO,
            fragment_bytes: BTreeMap::new(),
            budget: Vec::new(),
            faults: Vec::new(),
            calm_from: Time::ZERO,
            session: None,
            has_ended_session: false,
            arrived: VecDeque::new(),
            closed_ports: VecDeque::new(),
        };
        scene.start(Owner::Own, nodes);
        let age = if nodes.len() == 1 { 101 } else { 160 };
        scene.pass(Duration::from_millis(age));
        assert_eq!(
            scene.leader(),
            Some(address(1)),
            "a new cluster elects a leader"
        );
        scene
    }

    fn start(&mut self, owner: Owner, nodes: &[UdpConfig]) {
        for mut node in nodes.iter().cloned() {
            node.peers = nodes.iter().map(|peer| (peer.id, peer.listen)).collect();
            self.owners.insert(node.listen, owner);
            (self.logs).push((owner, machine::start(&mut self.site, owner, node)));
        }
    }

    /// Starts a cluster of one node at this address.
    pub(super) fn start_at(&mut self, owner: Owner, address: SocketAddr) {
        let mut node = config(1, false);
        node.listen = address;
        self.start(owner, &[node]);
    }

    pub(super) fn now(&self) -> Time {
        self.site.now()
    }

    /// The address of the leader of the client's own cluster.
    pub(super) fn leader(&self) -> Option<SocketAddr> {
        let mut machines = self.site.machines.iter();
        let leader = machines.find(|(at, it)| self.owners[*at] == Owner::Own && it.leads());
        leader.map(|(at, _)| *at)
    }

    /// The longest log of this cluster.
    pub(super) fn log(&self, owner: Owner) -> Vec<u8> {
        let members = self.logs.iter().filter(|(of, _)| *of == owner);
        let logs = members.map(|(_, log)| locked(&log.0).clone());
        logs.max_by_key(Vec::len).unwrap_or_default()
    }

    /// Records the end of a call, and releases the datagrams that were held until then.
    pub(super) fn end_call(&mut self) {
        self.ended_calls += 1;
        let is_due = |(calls, _): &(u8, _)| *calls <= self.ended_calls;
        let (due, held): (Vec<_>, _) = self.held.drain(..).partition(is_due);
        self.held = held;
        for (_, datagram) in due {
            self.site.carry(LATENCY, datagram);
            self.calm_from = self.calm_from.max(self.now() + LATENCY);
        }
    }

    /// Asserts that the client has not used the wrong cluster. This inspects replies as they are
    /// sent, because they reveal what a cluster has processed even if the client ignores them.
    fn check_reply(&self, owner: Owner, datagram: &Datagram) {
        let Ok((_, reply)) = codec::decode_client_reply(&datagram.bytes, CLUSTER) else {
            return;
        };
        let (outcome, faults) = (reply.outcome, &self.faults);
        assert!(
            owner == Owner::Own || matches!(outcome, Outcome::NotLeader { .. }),
            "the client uses another cluster, which replies {outcome:?} (faults: {faults:?})"
        );
    }

    /// Sends a datagram to or from the client. Unless an outage is in progress, the search also
    /// tries each fault that is left in the budget.
    pub(super) fn transmit(&mut self, datagram: Datagram) {
        let Outages {
            requests,
            sends,
            replies,
            ports,
        } = self.outages;
        let mut options = vec![None];
        if requests.max(sends).max(replies).max(ports) <= self.now() {
            for (list, faults) in self.budget.iter().enumerate() {
                if !self.budget[..list].contains(faults) {
                    options.extend(faults.iter().map(|fault| Some((list, *fault))));
                }
            }
        }
        let Some((list, fault)) = self.world.choose(options) else {
            return self.site.carry(LATENCY, datagram);
        };
        self.budget.remove(list);
        self.faults.push((self.now(), fault));
        self.calm_from = self
            .calm_from
            .max(self.now() + fault.strike(self, datagram));
    }
}

impl Scenario for Scene {
    fn site(&mut self) -> &mut Site {
        &mut self.site
    }

    /// Routes a node's datagram. Datagrams between clusters are dropped.
    fn on_send(&mut self, mut datagram: Datagram) {
        // Keep the counterexample diagram short.
        self.world.run.forget();
        let owner = self.owners[&datagram.from];
        if let Some(service) = self.service.filter(|_| datagram.to == address(PROXY)) {
            (datagram.from, datagram.to) = (service, address(CLIENT));
        }
        if datagram.to == address(CLIENT) {
            self.check_reply(owner, &datagram);
            if let Ok(Some((_, _, Part::Piece(it)))) = codec::decode_part(&datagram.bytes, CLUSTER)
            {
                *self.fragment_bytes.entry(datagram.from).or_default() += it.bytes.len();
            }
            self.transmit(datagram);
        } else if self.isolated_until <= self.now() && self.owners.get(&datagram.to) == Some(&owner)
        {
            self.site.carry(LATENCY, datagram);
        }
    }

    fn on_arrival(&mut self, mut datagram: Datagram) {
        let (now, to) = (self.now(), datagram.to);
        if to == address(CLIENT) {
            return (self.arrived).extend((self.outages.replies <= now).then_some(datagram));
        }
        if datagram.from == address(CLIENT) {
            if now < self.requests_wait_until {
                return (self.site).carry(self.requests_wait_until.since(now), datagram);
            }
            let is_member = self.owners.get(&to) == Some(&Owner::Own);
            let is_killed =
                (self.site.machines.get(&to)).is_some_and(|it| it.state() == State::Killed);
            let is_service = self.service == Some(to);
            if now < self.outages.requests || is_member && self.service.is_some() {
                return;
            }
            if is_killed || (is_member || is_service) && now < self.outages.ports {
                return self.closed_ports.push_back(to);
            }
            if is_service {
                let Some(leader) = self.leader() else { return };
                (datagram.from, datagram.to) = (address(PROXY), leader);
            }
        }
        self.site.deliver(datagram);
    }
}
