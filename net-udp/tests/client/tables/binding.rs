//! Which cluster a client believes.
//!
//! The client has a session in a cluster of three, and was served by node 2. Then the address of
//! that node gets an [`Owner`], and the other two get a [`Condition`]. The client repeats one call.
//! It must keep its cluster and its session, however long that cluster is gone.

use std::time::Duration;

use biglock::{NodeId, Time};
use biglock_doubles::sweep;
use biglock_udp::{Client, ClientError, LastResponse};

use super::network::{Network, Nodes, Site, address, listing};
use super::node::{NO_IDENTITY, Node, State};
use super::{Call, check_cells, ms};

const OWN: u64 = 5;
const FOREIGN: u64 = 6;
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
    /// Each request takes 700 ms, and node 1 is down.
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

#[test]
fn a_client_with_a_listed_address_believes_the_right_cluster() {
    check(cells(ms(10_000), Known::Listed));
}

#[test]
fn a_client_with_a_host_name_believes_the_right_cluster() {
    check(cells(ms(10_000), Known::ByName));
}

#[test]
fn a_client_with_a_learned_address_believes_the_right_cluster() {
    check(cells(ms(10_000), Known::Learned));
}

#[test]
fn a_client_with_a_short_timeout_believes_the_right_cluster() {
    let all = [Known::Listed, Known::ByName, Known::Learned].map(|known| cells(ms(400), known));
    let mut all = all.concat();
    // These cells take longest. One call of each target suffices for the other kinds of address.
    let one_of_each = [Call::Command, Call::Read, Call::Snapshot];
    all.retain(|cell| cell.known == Known::Listed || one_of_each.contains(&cell.call));
    check(all);
}

fn check(cells: Vec<Cell>) {
    let cells = sweep::select(cells, 20, |it| {
        [&it.call, &it.known, &it.owner, &it.condition]
    });
    check_cells(&cells, Cell::judge);
}

impl Cell {
    fn judge(&self) -> Result<(), String> {
        let (network, client) = self.connect();
        client.call("first").unwrap();
        client.members().unwrap();
        let session = network.site().nodes[&2].sessions[0];
        network.site().pause(ms(10));
        self.set_up(&mut network.site());
        let result = self.repeat(self.call, &network, &client);
        if self.first_foreign_request(&network.site().nodes).is_some() {
            return Err("it leaves its cluster".into());
        }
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
        self.check_kept_session(&network, &client, session)
    }

    fn connect(&self) -> (Network, Client) {
        let mut config = listing(&[1], self.timeout);
        match self.known {
            Known::Listed => drop(config.servers.insert(NodeId(2), address(2))),
            Known::ByName => config.addresses.push("two.test:1".parse().unwrap()),
            Known::Learned => {}
        }
        Network::with_client(Node::cluster(&[1, 2, 3], OWN, 2), config)
    }

    fn set_up(&self, site: &mut Site) {
        let (nodes, own) = (&mut site.nodes, self.own_hosts());
        elect(nodes, own, Some(3));
        self.replace_node_two(nodes);
        let mut stop = |hosts: &[u64], state| {
            for host in hosts {
                nodes.get_mut(host).unwrap().state = state;
            }
        };
        match self.condition {
            Condition::Leads | Condition::Elects(_) => {}
            Condition::Overloaded => stop(&[1], State::Killed),
            Condition::LeaderHidden => stop(&[3], State::Hidden),
            Condition::MissesLeader | Condition::LearnerRemains => stop(&[3], State::Silent),
            Condition::Gone(state) => stop(own, state),
            Condition::VoterRemains => stop(&[3], State::Killed),
        }
        match self.condition {
            Condition::Overloaded => nodes.get_mut(&3).unwrap().work = ms(700),
            Condition::VoterRemains => elect(nodes, own, None),
            Condition::Elects(time) => {
                elect(nodes, own, None);
                site.change_after(time, |nodes| recover(nodes, own));
            }
            Condition::MissesLeader => site.change_after(ms(1500), |nodes| recover(nodes, own)),
            _ => {}
        }
    }

    fn replace_node_two(&self, nodes: &mut Nodes) {
        let (id, tag, leader, tag_of_leader) = match self.owner {
            Owner::Member => return,
            Owner::Joining => (2, NO_IDENTITY, (3, 3), None),
            Owner::Other => (1, FOREIGN, (1, 2), None),
            Owner::RestoredLeader => (2, FOREIGN, (2, 2), None),
            Owner::RestoredFollower => (2, FOREIGN, (3, 4), Some(FOREIGN)),
            Owner::JoiningRestored => (2, NO_IDENTITY, (3, 4), Some(FOREIGN)),
            Owner::AnonymousLeader => (2, NO_IDENTITY, (2, 2), None),
            _ => (2, NO_IDENTITY, (3, 4), Some(NO_IDENTITY)),
        };
        let mut node = Node::new((id, 2), tag, leader);
        node.joins = matches!(self.owner, Owner::Joining | Owner::JoiningRestored);
        if let Some(tag) = tag_of_leader {
            let mut other = Node::new(leader, tag, leader);
            other.members = node.members.clone();
            if self.owner == Owner::FollowerOfHiddenAnonymous {
                other.state = State::Hidden;
            }
            nodes.insert(4, other);
        }
        nodes.insert(2, node);
    }

    /// Repeats the call while it times out, for longer than any condition that ends.
    fn repeat(&self, call: Call, network: &Network, client: &Client) -> Result<(), ClientError> {
        let limit = ms(2000);
        let mut result = call.make(client, LONG);
        for _ in 1..limit.as_millis() / self.timeout.as_millis() {
            if !matches!(result, Err(ClientError::TimedOut { .. })) {
                break;
            }
            network.site().pause(PAUSE);
            result = call.make(client, LONG);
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

    fn first_foreign_request(&self, nodes: &Nodes) -> Option<Time> {
        let foreign = [2, 4].iter().filter(|_| self.owner != Owner::Member);
        foreign
            .filter_map(|host| nodes.get(host)?.first_admitted)
            .min()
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

    fn check_kept_session(
        &self,
        network: &Network,
        client: &Client,
        session: u64,
    ) -> Result<(), String> {
        recover(&mut network.site().nodes, self.own_hosts());
        let result = self.repeat(Call::Command, network, client);
        let nodes = &network.site().nodes;
        let is_kept = nodes[&3].sessions.last() == Some(&session);
        let is_right = result.is_ok() && is_kept && self.first_foreign_request(nodes).is_none();
        is_right.then_some(()).ok_or(format!(
            "the next command is not in its session: {result:?}"
        ))
    }
}

fn elect(nodes: &mut Nodes, hosts: &[u64], leader: Option<u64>) {
    for host in hosts {
        nodes.get_mut(host).unwrap().follow(leader);
    }
}

/// Lets the nodes on these hosts run at full speed, with node 3 as their leader.
fn recover(nodes: &mut Nodes, hosts: &[u64]) {
    elect(nodes, hosts, Some(3));
    for host in hosts {
        let node = nodes.get_mut(host).unwrap();
        (node.state, node.work) = (State::Runs, Duration::ZERO);
    }
}
