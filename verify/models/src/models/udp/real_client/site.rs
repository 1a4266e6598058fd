//! Simulates the nodes and the network that a client talks to, in virtual time.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{Clock, SessionReply, Time};
use biglock_udp::UdpConfig;
use biglock_udp::codec::{self, Outcome, Part};

use super::faults::Fault;
use super::machine::{Machine, Owner, State};
use crate::models::udp::network::CLIENT;
use crate::models::udp::process::{CLUSTER, Datagram, address, config};
use crate::world::World;

/// The time that each datagram takes.
pub(super) const LATENCY: Duration = Duration::from_millis(1);

/// The host from which a service forwards the datagrams of the client.
const PROXY: u64 = 99;

pub(super) enum Event {
    Arrival(Datagram),
    Stop(usize, State),
}

/// Until when the client is cut off in each way.
#[derive(Default)]
pub(super) struct Outages {
    pub(super) requests: Time,
    /// Its socket returns an error for every datagram.
    pub(super) sends: Time,
    pub(super) replies: Time,
    /// The ports of its own cluster and of the service are closed.
    pub(super) ports: Time,
}

pub(super) struct Site {
    pub(super) world: World,
    pub(super) clock: Clock,
    /// A later machine takes the address of an earlier one.
    pub(super) machines: Vec<Machine>,
    /// In the order of their times.
    events: VecDeque<(Time, Event)>,
    /// The datagrams that arrive when this many calls have ended.
    pub(super) held: Vec<(u8, Datagram)>,
    pub(super) ended_calls: u8,
    /// When the client's process is killed, if another client is going to get its port.
    pub(super) killed_at: Option<Time>,
    /// Everything that the nodes have sent to that earlier client.
    pub(super) for_earlier_client: Vec<Datagram>,
    /// An address that leads to the leader, and to which every name resolves. With it, a firewall
    /// hides the members from the client.
    pub(super) service: Option<SocketAddr>,
    pub(super) lookup_time: Duration,
    pub(super) outages: Outages,
    /// Until then, the datagrams between the nodes are lost.
    pub(super) isolated_until: Time,
    /// No node receives a datagram of the client before this time.
    pub(super) requests_wait_until: Time,
    /// The bytes of long answers that each node has sent to the client.
    pub(super) fragment_bytes: BTreeMap<SocketAddr, usize>,
    /// One fault of each of these lists may still happen, at any datagram of or for the client.
    pub(super) budget: Vec<&'static [Fault]>,
    pub(super) faults: Vec<(Time, Fault)>,
    /// From then on, the client can reach a leader, and no datagram suffers a fault.
    pub(super) calm_from: Time,
    /// The session of the latest command, and whether a fault has ended a session.
    pub(super) session: Option<u64>,
    pub(super) has_ended_session: bool,
    /// What the client's socket has yet to report.
    pub(super) arrived: VecDeque<Datagram>,
    pub(super) closed_ports: VecDeque<SocketAddr>,
}

impl Site {
    /// A cluster of these nodes, which node 1 leads. A single node has no identity yet.
    pub(super) fn new(world: &World, nodes: &[UdpConfig]) -> Site {
        let mut site = Site {
            world: world.clone(),
            clock: Clock::manual(),
            machines: Vec::new(),
            events: VecDeque::new(),
            held: Vec::new(),
            ended_calls: 0,
            killed_at: None,
            for_earlier_client: Vec::new(),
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
        site.start(Owner::Own, nodes);
        let age = if nodes.len() == 1 { 101 } else { 160 };
        site.run(Time::from_millis(age), |_| false);
        assert_eq!(site.leader(), Some(0), "a new cluster elects a leader");
        site
    }

    fn start(&mut self, owner: Owner, nodes: &[UdpConfig]) {
        for mut node in nodes.iter().cloned() {
            node.peers = nodes.iter().map(|peer| (peer.id, peer.listen)).collect();
            let machine = Machine::start(&self.world, &self.clock, owner, node);
            self.machines.push(machine);
        }
    }

    /// Starts a cluster of one node at this address.
    pub(super) fn start_at(&mut self, owner: Owner, address: SocketAddr) {
        let mut node = config(1, false);
        node.listen = address;
        self.start(owner, &[node]);
    }

    pub(super) fn now(&self) -> Time {
        self.clock.now()
    }

    /// The machine that leads the own cluster.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |machine: &Machine| machine.owner == Owner::Own && machine.leads();
        self.machines.iter().position(leads)
    }

    /// The longest [log](Machine::log) of this cluster.
    pub(super) fn log(&self, owner: Owner) -> Vec<u8> {
        let members = self.machines.iter().filter(|it| it.owner == owner);
        members
            .map(Machine::log)
            .max_by_key(Vec::len)
            .unwrap_or_default()
    }

    pub(super) fn schedule(&mut self, after: Duration, event: Event) {
        let time = self.now() + after;
        let place = self.events.partition_point(|(other, _)| *other <= time);
        self.events.insert(place, (time, event));
    }

    /// Records the end of a call, and releases the datagrams that were held until then.
    pub(super) fn end_call(&mut self) {
        self.ended_calls += 1;
        let is_due = |(calls, _): &(u8, _)| *calls <= self.ended_calls;
        let (due, held): (Vec<_>, _) = self.held.drain(..).partition(is_due);
        self.held = held;
        for (_, datagram) in due {
            self.schedule(LATENCY, Event::Arrival(datagram));
            self.calm_from = self.calm_from.max(self.now() + LATENCY);
        }
    }

    /// Lets time pass up to `until`, or until `is_done` holds.
    pub(super) fn run(&mut self, until: Time, is_done: impl Fn(&Site) -> bool) {
        while !is_done(self) {
            let now = self.now();
            let running = self
                .machines
                .iter()
                .zip(0..)
                .filter(|(it, _)| it.state == State::Runs);
            let (work, at) = running
                .map(|(it, at)| (it.due, at))
                .min()
                .unwrap_or((Time::NEVER, 0));
            let event = self.events.front().map_or(Time::NEVER, |(time, _)| *time);
            if work <= now {
                for datagram in self.machines[at].work(now) {
                    self.send_from(self.machines[at].owner, datagram);
                }
            } else if event <= now {
                match self.events.pop_front().expect("it has a time").1 {
                    Event::Arrival(datagram) => self.deliver(datagram),
                    Event::Stop(at, state) => self.machines[at].state = state,
                }
            } else if now < until {
                // The diagram shows only the latest moment.
                self.world.run.forget();
                self.machines[0].set_clock(until.min(work).min(event));
            } else {
                return;
            }
        }
    }

    fn machine_at(&self, address: SocketAddr) -> Option<usize> {
        self.machines.iter().rposition(|it| it.address() == address)
    }

    /// Sends a datagram of a node. Those for a node of another cluster are lost.
    fn send_from(&mut self, owner: Owner, mut datagram: Datagram) {
        if let Some(service) = self.service.filter(|_| datagram.to == address(PROXY)) {
            (datagram.from, datagram.to) = (service, address(CLIENT));
        }
        if datagram.to == address(CLIENT) {
            self.check_reply(owner, &datagram);
            if let Ok(Some((_, _, Part::Piece(it)))) = codec::decode_part(&datagram.bytes, CLUSTER)
            {
                *self.fragment_bytes.entry(datagram.from).or_default() += it.bytes.len();
            }
            if self.killed_at.is_some() {
                self.for_earlier_client.push(datagram.clone());
            }
            self.transmit(datagram);
        } else if self.isolated_until <= self.now()
            && self
                .machine_at(datagram.to)
                .is_some_and(|at| self.machines[at].owner == owner)
        {
            self.schedule(LATENCY, Event::Arrival(datagram));
        }
    }

    /// A reply shows what a cluster has processed, even if the client ignores it.
    fn check_reply(&self, owner: Owner, datagram: &Datagram) {
        let Ok((_, reply)) = codec::decode_client_reply(&datagram.bytes, CLUSTER) else {
            return;
        };
        let (outcome, faults) = (reply.outcome, &self.faults);
        match owner {
            Owner::Own => {}
            Owner::Restored => assert!(
                outcome != Outcome::Session(SessionReply::Expired),
                "the client uses a session of its former cluster (faults: {faults:?})"
            ),
            Owner::Other | Owner::Anonymous => assert!(
                matches!(outcome, Outcome::NotLeader { .. }),
                "the client uses another cluster, which replies {outcome:?} (faults: {faults:?})"
            ),
        }
    }

    /// Sends a datagram of or for the client, with each fault that may still happen.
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
            return self.schedule(LATENCY, Event::Arrival(datagram));
        };
        self.budget.remove(list);
        self.faults.push((self.now(), fault));
        self.calm_from = self
            .calm_from
            .max(self.now() + fault.strike(self, datagram));
    }

    fn deliver(&mut self, mut datagram: Datagram) {
        let (now, to) = (self.now(), datagram.to);
        if to == address(CLIENT) {
            return self
                .arrived
                .extend((self.outages.replies <= now).then_some(datagram));
        }
        let mut receiver = self.machine_at(to);
        if datagram.from == address(CLIENT) {
            if now < self.requests_wait_until {
                let wait = self.requests_wait_until.since(now);
                return self.schedule(wait, Event::Arrival(datagram));
            }
            let machine = receiver.map(|at| &self.machines[at]);
            let is_member = machine.is_some_and(|it| it.owner == Owner::Own);
            let is_killed = machine.is_some_and(|it| it.state == State::Killed);
            let is_service = self.service == Some(to);
            if now < self.outages.requests || is_member && self.service.is_some() {
                return;
            }
            if is_killed || (is_member || is_service) && now < self.outages.ports {
                return self.closed_ports.push_back(to);
            }
            if is_service {
                (datagram.from, receiver) = (address(PROXY), self.leader());
            }
        }
        if let Some(at) = receiver.filter(|at| self.machines[*at].state == State::Runs) {
            self.machines[at].receive(datagram);
        }
    }
}
