//! The current network faults: which links are cut, and how the remaining links drop, duplicate or
//! delay datagrams.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use biglock::Time;
use fastrand::Rng;

use super::host::HostId;

/// What happens to each datagram on a link that is not cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFaults {
    /// The percentage of datagrams that are dropped.
    pub lost: u8,
    /// The percentage of datagrams that are duplicated.
    pub repeated: u8,
    /// The maximum delay in milliseconds. Each datagram gets its own random delay, so datagrams can
    /// arrive out of order.
    pub delay_ms: u16,
}

impl LinkFaults {
    /// Decides how many copies of a datagram arrive, and returns a random delay for each copy. A
    /// dropped datagram has no copies, and a duplicated datagram has two.
    fn copies(self, rng: &mut Rng) -> impl Iterator<Item = Duration> {
        let happens = |rng: &mut Rng, percent: u8| rng.u8(..100) < percent;
        let copies = match (happens(rng, self.lost), happens(rng, self.repeated)) {
            (true, _) => 0,
            (false, false) => 1,
            (false, true) => 2,
        };
        let longest = u64::from(self.delay_ms) * 1000;
        (0..copies).map(move |_| Duration::from_micros(rng.u64(..=longest)))
    }
}

impl fmt::Display for LinkFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == LinkFaults::default() {
            return f.write_str("clear");
        }
        write!(
            f,
            "{} % lost, {} % repeated, up to {} ms late",
            self.lost, self.repeated, self.delay_ms
        )
    }
}

/// The bandwidth and delay of a throttled host. They apply separately to every link of that host,
/// in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Narrow {
    /// The rate, in Mbit/s.
    pub megabits: u8,
    /// The delay in each direction.
    pub delay_ms: u8,
}

/// The maximum queueing delay on a throttled link. A datagram that would wait longer is dropped.
const QUEUE: Duration = Duration::from_secs(1);

/// The headers of IPv4 and UDP, in bytes.
const HEADERS: usize = 28;

impl fmt::Display for Narrow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} Mbit/s, {} ms late", self.megabits, self.delay_ms)
    }
}

/// All links between the hosts.
#[derive(Debug, Default)]
pub struct Links {
    /// For each fault, what it does to the links that are not cut. While several faults overlap,
    /// the one with the highest number applies.
    weather: BTreeMap<usize, LinkFaults>,
    /// The links that are cut, as one-way (sender, receiver) pairs, keyed by the number of the
    /// fault that cut them.
    cut: BTreeMap<usize, BTreeSet<(HostId, HostId)>>,
    /// For each fault, the host whose links it slows down.
    narrow: BTreeMap<usize, (HostId, Narrow)>,
    /// When each throttled link will have transmitted all queued datagrams.
    free: BTreeMap<(HostId, HostId), Time>,
}

impl Links {
    /// Cuts the links from each host in `from` to each host in `to`, until `fault` is repaired.
    pub fn cut(&mut self, fault: usize, from: &[HostId], to: &[HostId]) {
        let pairs = from
            .iter()
            .flat_map(|from| to.iter().map(|to| (*from, *to)));
        self.cut.entry(fault).or_default().extend(pairs);
    }

    /// Makes all links drop, duplicate and delay datagrams, until `fault` ends.
    pub fn disturb(&mut self, fault: usize, link_faults: LinkFaults) {
        self.weather.insert(fault, link_faults);
    }

    /// Slows down the links of a host, until `fault` ends.
    pub fn narrow(&mut self, fault: usize, host: HostId, narrow: Narrow) {
        self.narrow.insert(fault, (host, narrow));
    }

    /// Queues a datagram of `length` bytes on `link`. Returns the time at which the datagram
    /// reaches the other end, or `None` if the queue is full. A link that is not throttled adds no
    /// delay.
    pub fn enqueue(&mut self, now: Time, link: (HostId, HostId), length: usize) -> Option<Time> {
        let ends = <[HostId; 2]>::from(link);
        let narrow = self.narrow.values().find(|(host, _)| ends.contains(host));
        let Some((_, narrow)) = narrow.filter(|_| !ends.contains(&HostId::CONTROL)) else {
            return Some(now);
        };
        let free = self.free.entry(link).or_default();
        if free.since(now) > QUEUE {
            return None;
        }
        let bits = 8 * (length + HEADERS) as u64;
        *free = now.max(*free) + Duration::from_micros(bits / u64::from(narrow.megabits));
        Some(*free + Duration::from_millis(narrow.delay_ms.into()))
    }

    /// Repairs the links that a fault has cut, disturbed or slowed down.
    pub fn repair(&mut self, fault: usize) {
        self.cut.remove(&fault);
        self.weather.remove(&fault);
        self.narrow.remove(&fault);
    }

    /// Decides how many copies of a datagram arrive, and returns the delay of each copy. The result
    /// is empty if the datagram is dropped or the link is cut, and has two delays if the datagram
    /// is duplicated.
    pub fn copies(&self, from: HostId, to: HostId, rng: &mut Rng) -> Vec<Duration> {
        if [from, to].contains(&HostId::CONTROL) {
            return vec![Duration::ZERO];
        }
        if self.cut.values().any(|cut| cut.contains(&(from, to))) {
            return Vec::new();
        }
        let latest = self.weather.values().next_back().copied();
        latest.unwrap_or_default().copies(rng).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: HostId = HostId(1);
    const B: HostId = HostId(2);

    #[test]
    fn a_link_is_cut_in_one_direction_until_it_is_repaired() {
        let (mut links, mut rng) = (Links::default(), Rng::with_seed(1));
        links.cut(1, &[A], &[B]);
        links.cut(2, &[A], &[B]);
        links.repair(2);
        assert!(links.copies(A, B, &mut rng).is_empty());
        assert_eq!(links.copies(B, A, &mut rng), [Duration::ZERO]);
        assert_eq!(links.copies(HostId::CONTROL, B, &mut rng).len(), 1);
        links.repair(1);
        assert_eq!(links.copies(A, B, &mut rng), [Duration::ZERO]);
    }

    #[test]
    fn a_narrow_link_has_a_rate_and_a_queue() {
        let mut links = Links::default();
        let (megabits, delay_ms) = (1, 20);
        links.narrow(1, B, Narrow { megabits, delay_ms });
        let mut send = |link| links.enqueue(Time::ZERO, link, 1250 - HEADERS);
        let at = |millis| Some(Time::ZERO + Duration::from_millis(millis));
        let arrivals: Vec<_> = (0..102).map(|_| send((A, B))).collect();
        assert_eq!(arrivals[..2], [at(30), at(40)]);
        assert_eq!(arrivals[100..], [at(1030), None]);
        assert_eq!(send((B, A)), at(30));
        assert_eq!(send((HostId::CONTROL, B)), at(0));
        links.repair(1);
        assert_eq!(links.enqueue(Time::ZERO, (A, B), 1), at(0));
    }

    #[test]
    fn overlapping_weather_lasts_until_both_faults_have_ended() {
        let total_loss = LinkFaults {
            lost: 100,
            ..LinkFaults::default()
        };
        for [first, second] in [[1, 2], [2, 1]] {
            let (mut links, mut rng) = (Links::default(), Rng::with_seed(1));
            links.disturb(1, total_loss);
            links.disturb(2, total_loss);
            links.repair(first);
            assert!(links.copies(A, B, &mut rng).is_empty());
            links.repair(second);
            assert_eq!(links.copies(A, B, &mut rng), [Duration::ZERO]);
        }
    }

    #[test]
    fn datagrams_are_lost_repeated_and_delayed() {
        let link_faults = LinkFaults {
            lost: 20,
            repeated: 10,
            delay_ms: 50,
        };
        let mut links = Links::default();
        links.disturb(1, link_faults);
        let mut rng = Rng::with_seed(1);
        let sent: Vec<_> = (0..1000).map(|_| links.copies(A, B, &mut rng)).collect();
        let of_length = |length| sent.iter().filter(|copies| copies.len() == length).count();
        assert!((150..250).contains(&of_length(0)));
        assert!((50..110).contains(&of_length(2)));
        let delays: Vec<Duration> = sent.concat();
        assert!(!delays.is_sorted());
        assert!(delays.iter().all(|delay| delay.as_millis() <= 50));
    }
}
