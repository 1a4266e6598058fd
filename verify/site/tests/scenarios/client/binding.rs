//! Which cluster a client believes.
//!
//! The client has a session in a cluster of three, and was served by node 2. Then the address of
//! that node gets an [`Owner`], and the other two get a [`Condition`]. The client repeats one call.
//! It must keep its cluster and its session, however long that cluster is gone.

use std::time::Duration;

use biglock::{MemoryStorage, NodeId, SessionRequest};
use biglock_site::{Scenario, Setup};
use biglock_udp::codec::AnyAsk;
use biglock_udp::{ClientError, LastResponse};

use super::{ALL, Call};
use crate::testbed::requests::Request;
use crate::testbed::{State, Testbed, address, listing};
use crate::{check_cells, ms, sample};

const LONG: usize = 1300;

/// The pause between two calls of a client with a short timeout.
const PAUSE: Duration = ms(3000);

/// How the client knows the address of node 2. It lists node 1, and has learned node 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Known {
    Listed,
    ByName,
    Learned,
}

/// What runs at that address. A leader that it names outside the own cluster is on host 4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    Member,
    /// It joins the own cluster, and knows the leader before the identity.
    Joining,
    /// The leader of another cluster, with the number 1.
    Other,
    RestoredLeader,
    RestoredFollower,
    JoiningRestored,
    /// These three are in another cluster that has no identity.
    AnonymousLeader,
    AnonymousFollower,
    FollowerOfHiddenAnonymous,
}

/// The condition of the own cluster. Node 3 leads it, or is elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Leads,
    /// Each request takes 700 ms, and the client cannot reach node 1.
    Overloaded,
    /// A firewall hides the leader from the client.
    LeaderHidden,
    /// Its voters know no leader for this time.
    Elects(Duration),
    /// They name a silent leader for 1.5 s, as with long election timeouts.
    MissesLeader,
    Gone(State),
    /// Only node 1 remains, and knows no leader.
    VoterRemains,
    /// Only node 1 remains, and never stops naming the former leader.
    LearnerRemains,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    call: Call,
    known: Known,
    owner: Owner,
    condition: Condition,
    timeout: Duration,
}

fn cells(timeout: Duration, known: Known) -> Vec<Cell> {
    use {Condition::*, Owner::*};
    let owners = [
        Member,
        Joining,
        Other,
        RestoredLeader,
        RestoredFollower,
        JoiningRestored,
        AnonymousLeader,
        AnonymousFollower,
        FollowerOfHiddenAnonymous,
    ];
    let conditions = [
        Leads,
        Overloaded,
        LeaderHidden,
        Elects(ms(300)),
        Elects(ms(2000)),
        MissesLeader,
        Gone(State::Killed),
        Gone(State::Silent),
        VoterRemains,
        LearnerRemains,
    ];
    let mut cells = Vec::new();
    for call in Call::ALL {
        for owner in owners {
            let cell = |condition| Cell {
                call,
                known,
                owner,
                condition,
                timeout,
            };
            cells.extend(conditions.map(cell));
        }
    }
    cells
}

fn all_cells() -> Vec<Cell> {
    let row = |known| {
        [ms(10_000), ms(400)]
            .map(|timeout| cells(timeout, known))
            .concat()
    };
    let mut all = [Known::Listed, Known::ByName, Known::Learned]
        .map(row)
        .concat();
    // With a short timeout, one call of each target suffices for the other kinds of address.
    let one_of_each = [Call::Command, Call::Read, Call::Snapshot];
    all.retain(|it| {
        it.timeout > ms(400) || it.known == Known::Listed || one_of_each.contains(&it.call)
    });
    all
}

#[test]
fn a_client_believes_the_right_cluster() {
    let cells = sample(all_cells(), 40, |it| {
        [&it.call, &it.known, &it.owner, &it.condition, &it.timeout]
    });
    check_cells(&cells, Cell::judge);
}

impl Cell {
    fn judge(&self) -> Result<(), String> {
        let mut bed = self.connect();
        bed.call().unwrap();
        bed.block(|client| client.members()).unwrap();
        let session = latest_session(&bed);
        bed.pass(ms(10));
        self.set_up(&mut bed);
        bed.requests.seen.clear();
        let result = self.repeat(self.call, &mut bed);
        match result {
            Err(ClientError::TimedOut { heard, .. }) if !self.must_succeed() => {
                let is_gone = matches!(self.condition, Condition::Gone(_));
                let must_name = is_gone && self.owner != Owner::Member;
                if must_name && heard != LastResponse::OtherCluster(address(2)) {
                    return Err(format!("it reports {heard:?}"));
                }
            }
            result => result.map_err(|why| format!("{why:?}"))?,
        }
        recover(&mut bed, self.own_hosts());
        let result = self.repeat(Call::Command, &mut bed);
        let is_foreign = |it: &Request| it.is_admitted && !self.own_hosts().contains(&it.host);
        if bed.requests.seen.iter().any(is_foreign) {
            return Err("it leaves its cluster".into());
        }
        let is_kept = result.is_ok() && latest_session(&bed) == session;
        is_kept.then_some(()).ok_or(format!(
            "the next command is not in its session: {result:?}"
        ))
    }

    fn connect(&self) -> Testbed {
        let mut config = listing(&[1], self.timeout);
        match self.known {
            Known::Listed => drop(config.servers.insert(NodeId(2), address(2))),
            Known::ByName => config.addresses.push("two.test:1".parse().unwrap()),
            Known::Learned => {}
        }
        Testbed::of(ALL, 2, config)
    }

    fn set_up(&self, bed: &mut Testbed) {
        let own = self.own_hosts();
        bed.elect(3);
        self.replace_node_two(bed);
        match self.condition {
            Condition::Leads | Condition::Elects(_) => {}
            Condition::Overloaded => bed.set_state(&[1], State::Hidden),
            Condition::LeaderHidden => bed.set_state(&[3], State::Hidden),
            Condition::MissesLeader | Condition::LearnerRemains => {
                bed.set_state(&[3], State::Silent)
            }
            Condition::Gone(state) => bed.set_state(own, state),
            Condition::VoterRemains => bed.set_state(&[3], State::Killed),
        }
        match self.condition {
            Condition::Overloaded => bed.set_work(&[3], ms(700)),
            Condition::VoterRemains => bed.end_term(own),
            Condition::Elects(time) => {
                bed.end_term(own);
                bed.after(time, |bed| recover(bed, own));
            }
            Condition::MissesLeader => bed.after(ms(1500), |bed| recover(bed, own)),
            _ => {}
        }
    }

    fn replace_node_two(&self, bed: &mut Testbed) {
        let anonymous = |it: &mut Setup| it.storage = Box::new(MemoryStorage::new());
        let pair = &[(2, 2), (3, 4)];
        match self.owner {
            Owner::Member => {}
            Owner::Joining => bed.start_joining((2, 2), Some((3, 3))),
            Owner::Other => bed.add_cluster_at(&[(1, 2)], 2, |_| ()),
            Owner::RestoredLeader => bed.add_cluster(&[2], 2, |_| ()),
            Owner::RestoredFollower => bed.add_cluster_at(pair, 4, |_| ()),
            Owner::JoiningRestored => {
                bed.add_cluster_at(&pair[1..], 4, |_| ());
                bed.start_joining((2, 2), Some((3, 4)));
            }
            Owner::AnonymousLeader => bed.add_cluster(&[2], 2, anonymous),
            _ => bed.add_cluster_at(pair, 4, anonymous),
        }
        if self.owner == Owner::FollowerOfHiddenAnonymous {
            bed.set_state(&[4], State::Hidden);
        }
    }

    /// Repeats the call while it times out, for longer than any condition that ends.
    fn repeat(&self, call: Call, bed: &mut Testbed) -> Result<(), ClientError> {
        let limit = ms(2000);
        let mut result = call.make(bed, LONG);
        for _ in 1..limit.as_millis() / self.timeout.as_millis() {
            if !matches!(result, Err(ClientError::TimedOut { .. })) {
                break;
            }
            bed.pass(PAUSE);
            result = call.make(bed, LONG);
        }
        result
    }

    /// The hosts of the nodes that have the identity of the own cluster.
    fn own_hosts(&self) -> &'static [u64] {
        match self.owner {
            Owner::Member => &[1, 2, 3],
            _ => &[1, 3],
        }
    }

    /// Whether the own cluster can serve the call.
    fn must_succeed(&self) -> bool {
        let can_serve = match self.condition {
            Condition::Leads | Condition::Elects(_) | Condition::MissesLeader => true,
            Condition::Overloaded => self.timeout > ms(700),
            Condition::LeaderHidden => !self.call.needs_leader(),
            _ => false,
        };
        can_serve && (self.call != Call::Snapshot || self.owner == Owner::Member)
    }
}

fn latest_session(bed: &Testbed) -> Option<u64> {
    bed.requests
        .seen
        .iter()
        .rev()
        .find_map(|request| match request.content.ask {
            AnyAsk::Session(SessionRequest::Call { session, .. }) => Some(session),
            _ => None,
        })
}

/// Lets the nodes on these hosts run at full speed, with node 3 as their leader.
fn recover(bed: &mut Testbed, hosts: &[u64]) {
    bed.set_state(hosts, State::Runs);
    bed.set_work(hosts, Duration::ZERO);
    bed.elect(3);
}
