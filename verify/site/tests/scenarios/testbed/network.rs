//! The links of a testbed. A datagram first crosses the [`Uplink`] of its sender. A reply then
//! crosses the own link of its node, and all traffic of the client crosses the client's link.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::Time;
use biglock_doubles::network::Link;
use biglock_site::Datagram;
use biglock_udp::codec::{Part, SAFE_DATAGRAM, decode_part};
use fastrand::Rng;

use super::{CLIENT, CLUSTER, REMOTE, State, Testbed, address, host_of};

/// Other nodes also reach the node of a host at `PRIVATE + host`, and the client does not.
pub const PRIVATE: u64 = 50;

/// The host in front of the client's link.
const ROUTER: u64 = CLIENT + 1;

/// The headers of IPv4 and UDP, in bytes.
const HEADERS: usize = 28;

/// The link of each host to the network. All its datagrams share it.
#[derive(Clone, Copy, Debug)]
pub struct Uplink {
    pub megabits: f64,
    /// A datagram that would wait longer is lost.
    pub queue: Duration,
    pub round_trip: Duration,
    /// The share of datagrams that are lost, and of those that take a tenth of a round trip longer.
    pub loss: f64,
    pub reordering: f64,
    pub batches: Batches,
    /// Larger datagrams are lost.
    pub mtu: usize,
}

pub const FAST: Uplink = Uplink {
    megabits: 1000.0,
    queue: Duration::from_secs(1),
    round_trip: Duration::from_micros(200),
    loss: 0.0,
    reordering: 0.0,
    batches: Batches::Split,
    mtu: usize::MAX,
};

/// What becomes of several datagrams that leave in one call. Their sender sees no error.
#[derive(Clone, Copy, Debug)]
pub enum Batches {
    /// Each datagram travels alone.
    Split,
    /// They arrive together.
    Whole,
    /// The same, but a batch of more datagrams than this is lost.
    LostAbove(usize),
    /// A batch is lost if it does not fit into a queue of this many bytes.
    LostAtQueue(usize),
}

pub struct Network {
    pub link: Uplink,
    /// The host whose datagrams are lost in both directions.
    pub cut: Option<u64>,
    /// The bytes that were sent from one host to another, with all headers, apart from probes.
    pub carried: BTreeMap<(u64, u64), usize>,
    /// The bytes that were sent in batches.
    pub batched: usize,
    /// The longest time in the queue of an uplink, or of a node's own link.
    pub longest_wait: Duration,
    /// The share of datagrams that are lost before the client's link, in each direction.
    pub client_loss: f64,
    /// The first datagram for the client that this selects is lost.
    pub loses_once: Option<fn(&Datagram) -> bool>,
    /// The number of datagrams from and to the client.
    pub client_datagrams: usize,
    uplinks: BTreeMap<u64, Link>,
    from_client: Link,
    to_client: Link,
    random: Rng,
}

impl Network {
    pub(super) fn new(seed: u64) -> Network {
        Network {
            link: Uplink {
                megabits: f64::INFINITY,
                round_trip: Duration::ZERO,
                batches: Batches::Whole,
                ..FAST
            },
            cut: None,
            carried: BTreeMap::new(),
            batched: 0,
            longest_wait: Duration::ZERO,
            client_loss: 0.0,
            loses_once: None,
            client_datagrams: 0,
            uplinks: BTreeMap::new(),
            from_client: Link::default(),
            to_client: Link::default(),
            random: Rng::with_seed(seed),
        }
    }

    /// Sets the time that a byte takes on the client's link.
    pub fn set_byte_time(&mut self, time: Duration) {
        (self.from_client.byte_time, self.to_client.byte_time) = (time, time);
    }

    /// Sets the delay of the client's link in each direction.
    pub fn set_delay(&mut self, delay: Duration) {
        (self.from_client.delay, self.to_client.delay) = (delay, delay);
    }

    /// Removes the datagrams that their sender's uplink loses. Returns when the others have passed.
    fn cross_uplink(&mut self, now: Time, batch: &mut Vec<Datagram>) -> Time {
        let (from, to) = (host_of(batch[0].from), host_of(batch[0].to));
        let (link, uplink) = (self.link, self.uplinks.entry(from).or_default());
        let (length, wait) = (size(batch) + HEADERS * batch.len(), uplink.backlog(now));
        *self.carried.entry((from, to)).or_default() +=
            if batch[0].is_probe() { 0 } else { length };
        self.batched += if batch.len() > 1 { length } else { 0 };
        let is_lost_batch = match link.batches {
            _ if batch.len() == 1 => false,
            Batches::Split | Batches::Whole => false,
            Batches::LostAbove(most) => batch.len() > most,
            Batches::LostAtQueue(bytes) => wait + link.time_for(length) > link.time_for(bytes),
        };
        if self.cut == Some(from) || self.cut == Some(to) || wait > link.queue || is_lost_batch {
            batch.clear();
            return now;
        }
        self.longest_wait = self.longest_wait.max(wait);
        (uplink.byte_time, uplink.delay) = (link.time_for(1), link.round_trip / 2);
        if self.random.f64() < link.reordering {
            uplink.delay += link.round_trip / 10;
        }
        batch.retain(|it| self.random.f64() >= link.loss && it.bytes.len() + HEADERS <= link.mtu);
        uplink.carry(now, length)
    }

    /// Removes the datagrams that are lost before the client's link. That link does not carry the
    /// larger ones that a client tries on loopback.
    fn approach_client_link(&mut self, batch: &mut Vec<Datagram>) {
        self.client_datagrams += batch.len();
        batch.retain(|it| it.bytes.len() <= SAFE_DATAGRAM && self.random.f64() >= self.client_loss);
    }
}

fn size(batch: &[Datagram]) -> usize {
    batch.iter().map(|it| it.bytes.len()).sum()
}

fn is_ack(datagram: &Datagram) -> bool {
    let part = decode_part(&datagram.bytes, CLUSTER);
    matches!(
        part,
        Ok(Some((_, _, Part::Receipt(_) | Part::GreetingReply { .. })))
    )
}

impl Testbed {
    /// Sends the datagrams of one system call on their way.
    pub(super) fn transmit(&mut self, mut batch: Vec<Datagram>) {
        let (now, from, to) = (self.now(), host_of(batch[0].from), host_of(batch[0].to));
        let (network, node) = (&mut self.network, self.nodes.get_mut(&from));
        let is_limited = |link: &Link| !link.byte_time.is_zero();
        let is_split = matches!(network.link.batches, Batches::Split)
            || [from, to].contains(&CLIENT) && is_limited(&network.to_client)
            || to == CLIENT && node.as_ref().is_some_and(|it| is_limited(&it.uplink));
        if is_split && batch.len() > 1 {
            return batch.into_iter().for_each(|it| self.transmit(vec![it]));
        }
        let mut time = network.cross_uplink(now, &mut batch);
        match node {
            None => {
                network.approach_client_link(&mut batch);
                time = network.from_client.carry(time, size(&batch));
            }
            Some(node) if to == CLIENT => {
                time = node.uplink.carry(time, size(&batch));
                network.longest_wait = network.longest_wait.max(node.uplink.backlog(now));
                if time == now || !is_limited(&network.to_client) {
                    return self.send_to_client(time, from, batch);
                }
                // The replies of all nodes must enter that link in the order of their arrival.
                batch
                    .iter_mut()
                    .for_each(|it| it.to.set_ip(address(ROUTER).ip()));
            }
            Some(_) if (PRIVATE..REMOTE[0]).contains(&to) => {
                let ends = (address(PRIVATE + from), address(to - PRIVATE));
                batch.iter_mut().for_each(|it| (it.from, it.to) = ends);
            }
            Some(_) => {}
        }
        self.site.carry_batch(time.since(now), batch);
    }

    /// Sends datagrams that reach the client's link at `time`.
    fn send_to_client(&mut self, time: Time, from: u64, mut batch: Vec<Datagram>) {
        let (network, node) = (&mut self.network, self.nodes.get_mut(&from).unwrap());
        batch.retain(|it| network.loses_once.take_if(|loses| loses(it)).is_none());
        network.approach_client_link(&mut batch);
        node.sent += size(&batch);
        let link = &mut network.to_client;
        let arrival = match link.byte_time {
            Duration::ZERO => time + link.delay,
            _ => link.carry(time, size(&batch)),
        };
        if let Some((_, state)) = self.failure.take_if(|(after, _)| *after <= node.sent) {
            self.after(Duration::ZERO, move |bed| bed.fail(from, state));
        }
        self.site.carry_batch(arrival.since(self.now()), batch);
    }

    /// Handles a datagram at the end of a link.
    pub(super) fn route(&mut self, mut datagram: Datagram) {
        let (now, from, to) = (self.now(), host_of(datagram.from), host_of(datagram.to));
        let sender = self
            .nodes
            .get(&from)
            .or(self.nodes.get(&from.wrapping_sub(PRIVATE)));
        match (sender, self.nodes.get(&to)) {
            (Some(sender), Some(node)) if sender.cluster == node.cluster => {
                self.site.deliver(datagram)
            }
            (Some(sender), None) if sender.state == State::Runs && to == ROUTER => {
                datagram.to.set_ip(address(CLIENT).ip());
                self.send_to_client(now, from, vec![datagram]);
            }
            (Some(sender), None) if sender.state == State::Runs => self.site.deliver(datagram),
            (None, Some(node)) if node.state == State::Killed => self.site.deliver(datagram),
            (None, Some(node)) if now < node.stalls_until && !is_ack(&datagram) => {
                self.site.carry(node.stalls_until.since(now), datagram);
            }
            (None, Some(node)) if node.state == State::Runs => self.serve(datagram),
            _ => {}
        }
    }
}

impl Uplink {
    /// How long this many bytes occupy the link.
    pub fn time_for(self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 * 8e-6 / self.megabits)
    }
}
