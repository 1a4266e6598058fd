//! Which cluster a new client chooses.
//!
//! The client lists three or four addresses, each of which has an [`Occupant`]. It makes one call,
//! which must end in the cluster that [`Cell::expected`] names, or fail without any effect.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::Time;
use biglock_doubles::sweep;
use biglock_udp::{ClientConfig, ClientError};

use super::network::{Network, Nodes, address, listing};
use super::node::{NO_IDENTITY, Node, State};
use super::{check_cells, ms};

/// The time that the client waits for silent servers, and the round-trip time of its link.
const WAIT: Duration = ms(300);
const ROUND_TRIP: Duration = ms(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Occupant {
    /// A member of the cluster with this tag. The last such member leads.
    Of(u64),
    /// The same, but its replies take 100 ms.
    SlowOf(u64),
    /// It has neither an identity nor a leader.
    Empty,
    Down(State),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Read,
    Command,
    Transfer,
}

#[derive(Clone, Debug)]
struct Cell {
    occupants: Vec<Occupant>,
    call: Call,
    has_ids: bool,
}

impl Occupant {
    fn tag(self) -> Option<u64> {
        match self {
            Occupant::Of(tag) | Occupant::SlowOf(tag) => Some(tag),
            _ => None,
        }
    }
}

#[test]
fn a_new_client_uses_the_cluster_of_a_majority_or_the_only_one_that_answers() {
    use Occupant::*;
    let kinds = [Of(5), SlowOf(5), Of(6), Of(7), Empty];
    let kinds = [&kinds[..], &[Down(State::Killed), Down(State::Silent)]].concat();
    let mut cells = Vec::new();
    for count in [2, 3, 4] {
        for number in 0..kinds.len().pow(count) {
            let digit = |place| kinds[number / kinds.len().pow(place) % kinds.len()];
            for call in [Call::Read, Call::Command, Call::Transfer] {
                cells.extend([false, true].map(|has_ids| Cell {
                    occupants: (0..count).map(digit).collect(),
                    call,
                    has_ids,
                }));
            }
        }
    }
    // With a majority of empty nodes, the client uses the first cluster that shows a leader.
    cells.retain(|cell| 2 * cell.count(|it| it == Empty) <= cell.occupants.len());
    cells.retain(|cell| cell.count(|it| it.tag().is_some()) > 0);
    let cells = sweep::select(cells, 10, |it| [&it.call, &it.has_ids]);
    check_cells(&cells, Cell::judge);
}

#[test]
fn the_choice_delays_no_call_to_a_healthy_cluster() {
    let time_of = |ids: &[u64], is_read: bool| {
        let nodes = Node::cluster(&[1, 2, 3], 5, 1);
        let (network, client) = Network::with_client(nodes, listing(ids, ms(10_000)));
        let result = if is_read {
            client.read("")
        } else {
            client.call("")
        };
        result.map(|_| network.now()).unwrap()
    };
    for is_read in [false, true] {
        assert_eq!(time_of(&[1, 2, 3], is_read), time_of(&[1], is_read));
    }
}

impl Cell {
    fn count(&self, is_counted: impl Fn(Occupant) -> bool) -> usize {
        self.occupants.iter().filter(|it| is_counted(**it)).count()
    }

    /// The hosts of each cluster.
    fn clusters(&self) -> BTreeMap<u64, Vec<u64>> {
        let mut clusters = BTreeMap::<_, Vec<_>>::new();
        for (host, occupant) in (1..).zip(&self.occupants) {
            if let Some(tag) = occupant.tag() {
                clusters.entry(tag).or_default().push(host);
            }
        }
        clusters
    }

    /// The hosts of the cluster that the call must use, or `None` if it must fail.
    fn expected(&self) -> Option<Vec<u64>> {
        let clusters = self.clusters();
        let wins =
            |hosts: &&Vec<u64>| clusters.len() == 1 || 2 * hosts.len() > self.occupants.len();
        clusters.values().find(wins).cloned()
    }

    fn nodes(&self) -> Nodes {
        let mut nodes = Nodes::new();
        for (tag, hosts) in self.clusters() {
            nodes.extend(Node::cluster(&hosts, tag, hosts[hosts.len() - 1]));
        }
        for (host, occupant) in (1..).zip(&self.occupants) {
            let empty = || Node::new((host, host), NO_IDENTITY, (host, host));
            let node = nodes.entry(host).or_insert_with(empty);
            // The length of an answer tells who has sent it.
            node.answer_length = host as usize;
            match *occupant {
                Occupant::Of(_) => {}
                Occupant::SlowOf(_) => node.stalls_until = Time::ZERO + ms(100),
                Occupant::Empty => node.follow(None),
                Occupant::Down(state) => node.state = state,
            }
        }
        nodes
    }

    fn judge(&self) -> Result<(), String> {
        let hosts = Vec::from_iter(1..=self.occupants.len() as u64);
        let mut config = listing(&hosts, ms(10_000));
        if !self.has_ids {
            let addresses = hosts.iter().map(|host| address(*host).into());
            config = ClientConfig::from_addresses(config.cluster, addresses);
        }
        let (network, client) = Network::with_client(self.nodes(), config);
        let answer = match self.call {
            Call::Read => client.read("").map(Some),
            Call::Command => client.call("").map(Some),
            Call::Transfer => client.transfer_leadership(9).map(|()| None),
        };
        let (expected, site) = (self.expected(), network.site());
        let is_expected = |host: u64| expected.as_ref().is_some_and(|it| it.contains(&host));
        for (host, node) in site.nodes.iter().filter(|(host, _)| !is_expected(**host)) {
            let has_transfer = self.call == Call::Transfer && node.first_admitted.is_some();
            if has_transfer || !node.sessions.is_empty() {
                return Err(format!("the call has an effect on host {host}"));
            }
        }
        match (answer, &expected) {
            (Ok(answer), Some(_)) if answer.iter().all(|it| is_expected(it.len() as u64)) => Ok(()),
            (Err(ClientError::SeveralClusters { clusters }), None) => {
                let named = |hosts: Vec<u64>| Vec::from_iter(hosts.into_iter().map(address));
                let mut all = Vec::from_iter(self.clusters().into_values().map(named));
                all.sort();
                let is_prompt = site.now() <= Time::ZERO + ms(100) + WAIT + ROUND_TRIP;
                let is_right = clusters == all && is_prompt;
                (is_right.then_some(())).ok_or(format!("{clusters:?} at {:?}", site.now()))
            }
            (answer, _) => Err(format!("{answer:?} instead of {expected:?}")),
        }
    }
}
