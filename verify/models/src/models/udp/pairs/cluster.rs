//! The cluster in which the transport's events race, and the checks that node 1 still reaches the
//! other members afterwards.
//!
//! Nodes 1 and 2 are real transports. The other members exist only as addresses, so the checks look
//! at where node 1 sends their messages. The model reports memberships directly to the transport.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::raft::Body;
use biglock::{Members, Message, NodeId, Outside, Transport};
use biglock_udp::Keys;
use biglock_udp::codec::{AnyAsk, Outcome};
use biglock_udp::internals::Lookup;

use super::service;
use crate::models::udp::LOOKUP;
use crate::models::udp::clients::Client;
use crate::models::udp::envelope::{self, QUESTION};
use crate::models::udp::network::{Network, Peer};
use crate::models::udp::process::{Datagram, KEY, LAST_KEY, NEW_KEY, Process, address, config};
use crate::world::{World, heartbeat, message};

pub(super) const REPLAY: &str = "a replay is refused";

/// The length of a ticket period.
pub(super) const PERIOD: Duration = Duration::from_secs(60);

/// A node tries a member's next address after 64 unanswered sends, and no member here has more than
/// two addresses.
const MAX_SENDS: usize = 2 * 65;

/// The members other than node 1, each with its address in the log.
pub(super) type Addresses = BTreeMap<u64, String>;

/// The state of node 1 before the race.
#[derive(Clone, Copy)]
pub(super) struct Setting {
    pub(super) leads: bool,
    pub(super) has_keys: bool,
    /// How long the transport has been idle. Zero means that it has just started: it knows only its
    /// configured host names, and has resolved none.
    pub(super) age: Duration,
}

impl Setting {
    pub(super) const fn leader(has_keys: bool, age: Duration) -> Setting {
        Setting {
            leads: true,
            has_keys,
            age,
        }
    }

    pub(super) const fn follower(has_keys: bool, age: Duration) -> Setting {
        Setting {
            leads: false,
            has_keys,
            age,
        }
    }
}

pub(super) struct Cluster {
    pub(super) setting: Setting,
    pub(super) client: Client,
    pub(super) session: u64,
    /// The members that the transport must know after the race.
    pub(super) members: Addresses,
    /// The running reload of the key file, and the running lookups of nodes 2 and 3. The lookup of
    /// node 4 is due, but has not begun.
    pub(super) reload: Option<Lookup>,
    pub(super) lookups: BTreeMap<u64, Lookup>,
}

/// The host name of a node.
pub(super) fn name(id: u64) -> String {
    format!("node{id}.example:4000")
}

/// A short message that changes no node's role. `read` tells it from other such messages.
pub(super) fn probe(from: u64, to: u64, read: u64) -> Message {
    message(from, to, 1, Body::ReadIndex { read })
}

/// Reports a membership to the transport, as its node would.
pub(super) fn report(process: &Process, outside: &Outside, addresses: &Addresses) {
    let mut members = Members::voting(addresses.keys().chain([&1]).map(|id| NodeId(*id)));
    for (id, address) in addresses {
        members = (members.with_address(NodeId(*id), address)).expect("it is a member");
    }
    process.udp.members_changed(outside, &members);
}

/// Makes the host name of each node `id` resolve to the host `id + offset`. Node 2 never moves.
fn move_hosts(process: &Process, offset: u64) {
    let moved = (3..=5).map(|id| (name(id), address(id + offset)));
    process.record().names.extend(moved);
}

impl Cluster {
    /// Builds a cluster of nodes 1 to 4, in which node 1 knows the others by their host names. The
    /// DNS records and the key file have changed since node 1 last read them.
    pub(super) fn new(world: &World, setting: Setting) -> Cluster {
        let Setting {
            leads,
            has_keys,
            age,
        } = setting;
        let members = Addresses::from_iter((2..=4).map(|id| (id, name(id))));
        let (mut own, mut other) = (config(1, false), config(2, false));
        own.peers.clear();
        if has_keys {
            own.keys = Keys::read_with("keys".into(), |_| Ok(KEY.into())).ok();
            other.keys = Keys::new([KEY, NEW_KEY]).ok();
        }
        if age.is_zero() {
            let parse = |id| (NodeId(id), name(id).parse().expect("a host name"));
            own.hosts = (2..=4).map(parse).collect();
        }
        let (mut client, session) = if leads {
            let (mut client, session) = Client::of_leader(world, own);
            // With a current snapshot, a backup thread gets ready without the apply thread.
            client.call(AnyAsk::Snapshot);
            let other = Peer::new(Process::new(world, other, 2, 2));
            client.net.peers.push(other);
            (client, session)
        } else {
            (Client::new(Network::new(world, &[own, other])), 1)
        };
        let process = client.net.process(1);
        if !age.is_zero() {
            process.record().names.insert(name(2), address(2));
            move_hosts(&process, 10);
            report(&process, &Outside::claim("disk"), &members);
            client.net.pass(Duration::ZERO);
            client.net.send(&[probe(1, 2, 0)]);
            let first = if leads {
                probe(2, 1, 0)
            } else {
                heartbeat(2, 1, 1)
            };
            client.net.send(&[first]);
            client.net.settle();
            process.tick(age);
        }
        move_hosts(&process, 0);
        process.record().key_file = Some([NEW_KEY, KEY].join("\n"));
        // The sender begins the lookups that are due in a fixed order: first the key file, then the
        // host names alphabetically.
        let begin = || {
            let (sender, mut begun) = (client.net.peers[0].sender.as_ref(), None);
            let hold = |lookup, _: &mut Outside| begun = Some(lookup);
            (sender.expect("no thread has it")).run_once(&mut Outside::claim("sender"), hold);
            begun.expect("a lookup is due")
        };
        let reload = (has_keys && !age.is_zero()).then(begin);
        let lookups = [2, 3].map(|id| (id, begin())).into();
        Cluster {
            setting,
            client,
            session,
            members,
            reload,
            lookups,
        }
    }

    pub(super) fn process(&self) -> Process {
        self.client.net.process(1)
    }

    /// Runs the lookups that take no part in the race. If they ended after the race, they would
    /// rebuild the address table, and could hide a mistake.
    pub(super) fn finish_lookups(&mut self) {
        let (outside, lookups) = (
            &mut Outside::claim("lookup"),
            std::mem::take(&mut self.lookups),
        );
        for lookup in self.reload.take().into_iter().chain(lookups.into_values()) {
            lookup.run(outside);
        }
        if let Some(sender) = &self.client.net.peers[0].sender {
            sender.run_once(outside, Lookup::run);
        }
    }

    /// The members whose IP address node 1 must know: from the log, from DNS, or because node 2 has
    /// sent a message.
    fn known(&self) -> BTreeMap<u64, SocketAddr> {
        let process = self.process();
        let record = process.record();
        let resolve = |(id, at): (&u64, &String)| {
            let source = (*id == 2 && !record.delivered.is_empty()).then(|| address(2));
            let listed = at.parse().ok().or(record.names.get(at).copied());
            Some((*id, listed.or(source)?))
        };
        self.members.iter().filter_map(resolve).collect()
    }

    /// Delivers each datagram that node 1 has received once more. If node 1 has keys, the network
    /// asserts that it refuses them.
    pub(super) fn check_replays(&mut self, world: &World) {
        let net = &mut self.client.net;
        let is_protected = |it: &&Datagram| {
            it.to == address(1) && envelope::open(&it.bytes).is_some_and(|it| it.kind != QUESTION)
        };
        for datagram in Vec::from_iter(net.history.iter().filter(is_protected).cloned()) {
            net.deliver(datagram, false);
            world.reached(REPLAY);
        }
    }

    /// Checks that node 1 sends to each member whose address is known, tells clients the same
    /// addresses, and exchanges messages with node 2.
    pub(super) fn check_members(&mut self) {
        let key = if self.process().record().key_reads == 0 {
            KEY
        } else {
            NEW_KEY
        };
        self.check_addresses(key);
        let known = self.known();
        if self.setting.leads {
            let outcome = service::call(&mut self.client, 31, &AnyAsk::Members);
            let Some(Outcome::Members { members, .. }) = outcome else {
                panic!("a request for the members gets {outcome:?}");
            };
            let others = members.iter().filter(|(id, _)| id.0 != 1);
            let listed = others.filter_map(|(id, member)| Some((id.0, member.address?)));
            assert_eq!(
                BTreeMap::from_iter(listed),
                known,
                "a client gets a wrong list of members"
            );
        }
        let net = &mut self.client.net;
        if known.contains_key(&2) {
            net.send(&[probe(1, 2, 9)]);
        }
        net.send(&[probe(2, 1, 9)]);
        net.settle();
    }

    /// Changes the DNS records and the keys again, and checks that node 1 follows within one lookup
    /// interval.
    pub(super) fn check_lookups(&mut self) {
        let process = self.process();
        move_hosts(&process, 20);
        process.record().key_file = Some(LAST_KEY.into());
        self.client.net.pass(LOOKUP);
        self.check_addresses(LAST_KEY);
    }

    fn check_addresses(&self, key: &str) {
        let mut absent = self.known();
        absent.remove(&2);
        let sent = check_sends(&self.process(), absent);
        assert!(
            !self.setting.has_keys || envelope::open(&sent.bytes).is_some_and(|it| it.key == key),
            "a node does not use the first key of its key file"
        );
    }
}

/// Checks that messages for each of these members go to the given address, and returns the last
/// datagram. None of the datagrams is delivered.
pub(super) fn check_sends(process: &Process, members: BTreeMap<u64, SocketAddr>) -> Datagram {
    let find = |(id, at): (u64, SocketAddr)| {
        let send = |_| {
            let outside = &Outside::claim("leader");
            process.udp.send(outside, &[probe(1, id, 0)]);
            process.record().sent.pop().filter(|sent| sent.to == at)
        };
        let sent = (0..MAX_SENDS).find_map(send);
        sent.unwrap_or_else(|| panic!("a node never sends to member {id} at its address {at}"))
    };
    let sent = Vec::from_iter(members.into_iter().map(find)).pop();
    sent.expect("a member has an address")
}
