//! Which cluster a new client chooses.
//!
//! The client lists three or four addresses, each of which has an [`Occupant`]. It makes one call,
//! which must end in the cluster that [`Cell::expected`] names, or fail without any effect.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::SessionRequest;
use biglock_udp::codec::AnyAsk;
use biglock_udp::{ClientConfig, ClientError};

use super::{ALL, TIMEOUT};
use crate::testbed::{State, Testbed, address, listing};
use crate::{check_cells, ms, sample};

/// The time that the client waits for silent servers, and the round-trip time of its link.
const WAIT: Duration = ms(300);
const ROUND_TRIP: Duration = ms(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Occupant {
    /// A member of the cluster with this number. The last such member leads.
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

fn cells() -> Vec<Cell> {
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
    cells
}

#[test]
fn a_new_client_uses_the_cluster_of_a_majority_or_the_only_one_that_answers() {
    let cells = sample(cells(), 60, |it| [&it.call, &it.has_ids]);
    check_cells(&cells, Cell::judge);
}

#[test]
fn the_choice_delays_no_call_to_a_healthy_cluster() {
    let time_of = |ids: &[u64], is_command| {
        let mut bed = Testbed::of(ALL, 1, listing(ids, TIMEOUT));
        bed.ask(is_command, "").map(|_| bed.now()).unwrap()
    };
    for is_command in [false, true] {
        assert_eq!(time_of(ALL, is_command), time_of(&[1], is_command));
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

    fn start_nodes(&self) -> Testbed {
        let mut bed = Testbed::new(1);
        for hosts in self.clusters().values() {
            bed.add_cluster(hosts, hosts[hosts.len() - 1], |_| ());
        }
        for (host, occupant) in (1..).zip(&self.occupants) {
            if occupant.tag().is_none() {
                bed.start_joining((host, host), None);
            }
            // The length of an answer tells who has sent it.
            bed.set_answer_length(&[host], host as usize);
            match *occupant {
                Occupant::Of(_) | Occupant::Empty => {}
                Occupant::SlowOf(_) => bed.node(host).stalls_until = bed.now() + ms(100),
                Occupant::Down(state) => bed.set_state(&[host], state),
            }
        }
        bed
    }

    fn judge(&self) -> Result<(), String> {
        let (mut bed, expected) = (self.start_nodes(), self.expected());
        let (mut config, begin) = (listing(&bed.hosts(), TIMEOUT), bed.now());
        if !self.has_ids {
            let addresses = config.servers.values().map(|at| (*at).into());
            config = ClientConfig::from_addresses(config.cluster, addresses);
            config.insecure = true;
        }
        bed.connect(config);
        let target = expected.as_ref().map_or(1, |hosts| hosts[0]);
        let answer = match self.call {
            Call::Read => bed.read().map(Some),
            Call::Command => bed.call().map(Some),
            Call::Transfer => bed
                .block(move |it| it.transfer_leadership(target))
                .map(|()| None),
        };
        let is_expected = |host: u64| expected.as_ref().is_some_and(|it| it.contains(&host));
        for request in bed
            .requests
            .seen
            .iter()
            .filter(|it| it.is_admitted && !is_expected(it.host))
        {
            if let AnyAsk::Transfer(_) | AnyAsk::Session(SessionRequest::Call { .. }) =
                request.content.ask
            {
                return Err(format!("the call has an effect on host {}", request.host));
            }
        }
        match (answer, &expected) {
            (Ok(answer), Some(_)) if answer.iter().all(|it| is_expected(it.len() as u64)) => Ok(()),
            (Err(ClientError::SeveralClusters { clusters }), None) => {
                let named = |hosts: Vec<u64>| Vec::from_iter(hosts.into_iter().map(address));
                let mut all = Vec::from_iter(self.clusters().into_values().map(named));
                all.sort();
                let is_prompt = bed.now() <= begin + ms(100) + WAIT + ROUND_TRIP;
                let is_right = clusters == all && is_prompt;
                (is_right.then_some(()))
                    .ok_or(format!("{clusters:?} at {:?}", bed.now().since(begin)))
            }
            (answer, _) => Err(format!("{answer:?} instead of {expected:?}")),
        }
    }
}
