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

/// The one-way latency of every datagram.
pub(super) const LATENCY: Duration = Duration::from_millis(1);

/// The host number that the nodes see as the source of client datagrams forwarded by the proxy.
const PROXY: u64 = 99;

pub(super) enum Event {
    Arrival(Datagram),
    Stop(usize, State),
}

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

pub(super) struct Site {
    pub(super) world: World,
    pub(super) clock: Clock,
    /// The nodes of all clusters. If two have the same address, the later one gets its datagrams.
    pub(super) machines: Vec<Machine>,
    /// The scheduled events, earliest first.
    events: VecDeque<(Time, Event)>,
    /// Datagrams that are held back, each with the value of `ended_calls` at which it is released.
    pub(super) held: Vec<(u8, Datagram)>,
    pub(super) ended_calls: u8,
    /// When the running client will be killed. This is set only while the model runs a predecessor
    /// of the client under test on the same port.
    pub(super) killed_at: Option<Time>,
    /// Whether another cluster was there before the client's first call.
    pub(super) is_client_new: bool,
    /// Every datagram that the nodes sent to the earlier client on the same port.
    pub(super) for_earlier_client: Vec<Datagram>,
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

impl Site {
    /// Starts a cluster of `nodes`, and runs it until node 1 leads. A single-node cluster is
    /// returned right after its election, before it has a cluster identity.
    pub(super) fn new(world: &World, nodes: &[UdpConfig]) -> Site {
        let mut site = Site {
            world: world.clone(),
            clock: Clock::manual(),
            machines: Vec::new(),
            events: VecDeque::new(),
            held: Vec::new(),
            ended_calls: 0,
            killed_at: None,
            is_client_new: false,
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

    /// The index in `machines` of the leader of the client's own cluster.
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
                // Keep the counterexample diagram short, by clearing it whenever time advances.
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

    /// Routes a datagram from a node of cluster `owner`. Datagrams between clusters are dropped.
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

    /// Asserts that the client has not used the wrong cluster. This inspects replies as they are
    /// sent, because they reveal what a cluster has processed even if the client ignores them.
    fn check_reply(&self, owner: Owner, datagram: &Datagram) {
        let Ok((_, reply)) = codec::decode_client_reply(&datagram.bytes, CLUSTER) else {
            return;
        };
        let (outcome, faults) = (reply.outcome, &self.faults);
        let is_harmless = matches!(
            outcome,
            Outcome::Value(_) | Outcome::Session(SessionReply::Opened { .. })
        );
        match owner {
            Owner::Own => {}
            // A new client may try a harmless request before it has chosen its cluster.
            _ if self.is_client_new && is_harmless => {}
            Owner::Other | Owner::Anonymous => assert!(
                matches!(outcome, Outcome::NotLeader { .. }),
                "the client uses another cluster, which replies {outcome:?} (faults: {faults:?})"
            ),
        }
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
