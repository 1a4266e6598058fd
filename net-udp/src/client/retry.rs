//! Sends one request and waits for its answer. [`Search`] decides where and when to send it.
//!
//! # An answer refers to one copy
//! A request is sent to several nodes, to some of them more than once, and the network may
//! duplicate or delay each datagram. Any of these copies may take effect, and an answer refers to
//! only one of them. If a node is not the leader, is busy, or refuses, then that copy had no
//! effect; the others may have had one. That includes duplicates of the same datagram, so numbering
//! the transmissions would not help. Therefore no answer proves that the request had no effect, and
//! this module does not try to track that. The caller must interpret an answer so that it is
//! correct regardless of what the other copies do. Sessions make this possible for commands, and
//! the list of members for changes of the membership.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};
use bytes::Bytes;
use fastrand::Rng;

use super::config::ClientConfig;
use super::error::ClientError;
use super::fragments::{Arrived, LongRequests};
use super::round_trip::RoundTrip;
pub(super) use super::search::Target;
use super::search::{Search, Sought, Step, is_final};
use super::socket::ClientSocket;
use crate::authentication::Keys;
use crate::codec::{
    self, AnyAsk, ClientReply, ClientRequest, MAX_DATAGRAM, MAX_LONG, Outcome, SAFE_DATAGRAM,
    leader_query,
};
use crate::compat::command_limit;
use crate::random;
use crate::socket::any_address;

/// The shortest timeout of the socket.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// A node may need this time for each byte of a command, in nanoseconds: 8 MB per second.
const TIME_PER_BYTE: u64 = 125;

/// The maximum number of nodes whose addresses are stored.
const MAX_SERVERS: usize = 64;

/// A socket, and the known nodes.
pub(super) struct Requester {
    pub(super) config: ClientConfig,
    socket: ClientSocket,
    /// When the key file was read.
    keys_read: Time,
    random: Rng,
    /// The random number that identifies this client.
    client: u64,
    /// The number of the latest request.
    xid: u64,
    servers: BTreeMap<NodeId, SocketAddr>,
    /// Other addresses of these nodes, according to the nodes that named them as the leader. One
    /// that has moved does not answer at its configured address.
    other_addresses: BTreeMap<NodeId, SocketAddr>,
    /// The nodes that have answered at their address, and not failed to answer since.
    confirmed: BTreeSet<NodeId>,
    /// The node that the next request is sent to: the one that answered last.
    current: NodeId,
    /// The times of reads, and of the other requests, which wait for disks.
    round_trips: [RoundTrip; 2],
    request: Vec<u8>,
    /// The request, if it is longer than a datagram.
    long_request: Option<Bytes>,
    long: LongRequests,
    reply: Vec<u8>,
}

/// A request without a final answer.
struct PendingRequest {
    /// The length of the datagram, or 0 if the request does not fit into one.
    length: usize,
    /// The length of the command or question, and the highest that a node of release 0.1.0 accepts.
    size: usize,
    old_limit: usize,
    /// How often the request was sent.
    sent: u32,
}

impl Requester {
    pub(super) fn new(config: ClientConfig) -> Result<Requester, ClientError> {
        let current = config.validate().map_err(ClientError::Config)?;
        // An IPv6 socket reaches both kinds of addresses.
        let any = any_address(config.servers.values().all(SocketAddr::is_ipv4));
        let number = || random::number().map_err(ClientError::Socket);
        let socket = ClientSocket::bind(any, config.keys.as_ref()).map_err(ClientError::Socket)?;
        socket.report_closed_ports();
        Ok(Requester {
            keys_read: Time::ZERO,
            client: number()?,
            random: Rng::with_seed(number()?),
            xid: 0,
            servers: config.servers.clone(),
            other_addresses: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            current,
            round_trips: [RoundTrip::new(), RoundTrip::new()],
            request: vec![0; socket.room(config.max_datagram)],
            long_request: None,
            long: LongRequests::new(config.cluster, config.max_datagram, &socket, number()?),
            socket,
            config,
            reply: vec![0; MAX_DATAGRAM + 1],
        })
    }

    pub(super) fn now(&self) -> Time {
        self.socket.clock.now()
    }

    /// Repeats a request until there is a final answer, or until the deadline.
    pub(super) fn request(
        &mut self,
        ask: AnyAsk,
        target: Target,
        until: Time,
    ) -> Result<Outcome, ClientError> {
        self.read_key_file();
        if let Target::Only(id) = target {
            if !self.knows(id) {
                return Err(ClientError::UnknownServer(id));
            }
            self.current = id;
        }
        let writes = !matches!(ask, AnyAsk::Read(_) | AnyAsk::Members);
        let mut pending = self.prepare(ask)?;
        let work = Duration::from_nanos(pending.size as u64 * TIME_PER_BYTE);
        let sought = Sought {
            target,
            timeout: self.round_trips[usize::from(writes)].timeout(),
            long: self.long_request.is_some().then_some(work),
            stretch: 1.0 + self.random.f64() / 2.0,
        };
        let (begun, nodes) = (self.now(), self.servers.keys().copied().collect());
        let first = self.current;
        let mut search = Search::new(begun, sought, nodes, first);
        while self.now() < until {
            match self.turn(&mut search, &mut pending, until) {
                // The limit is the same for all copies at this node. Other nodes may have a higher
                // one, and so may this node before a restart.
                Some(Outcome::TooLarge { size, limit }) => {
                    return Err(ClientError::TooLarge {
                        size,
                        limit,
                        may_have_run: pending.sent > 1,
                    });
                }
                Some(outcome) => {
                    let time = self.now().since(begun);
                    let round_trip = &mut self.round_trips[usize::from(writes)];
                    match pending.sent {
                        _ if !search.is_typical() => {}
                        1 => round_trip.measure(time),
                        _ => round_trip.back_off(),
                    }
                    return Ok(outcome);
                }
                None => {}
            }
        }
        if target == Target::Any && self.current == first {
            // The timeout may be shorter than the time after which a search leaves a node.
            self.current = search.after(first);
        }
        Err(ClientError::TimedOut {
            timeout: self.config.timeout,
            heard: search.last_response(),
            may_have_run: writes && pending.sent > 0,
        })
    }

    /// Reads the key file again, if that was some time ago.
    fn read_key_file(&mut self) {
        let now = self.now();
        if let Some(keys) = &self.config.keys
            && now >= self.keys_read + Keys::INTERVAL
        {
            self.keys_read = now;
            keys.reload_and_log(Keys::read_again);
        }
    }

    /// Sends a request once, without waiting for an answer.
    pub(super) fn send_once(&mut self, ask: AnyAsk) {
        if let Ok(pending) = self.prepare(ask) {
            self.send(pending.length);
        }
    }

    /// Encodes the request with the next number.
    fn prepare(&mut self, ask: AnyAsk) -> Result<PendingRequest, ClientError> {
        let size = match &ask {
            AnyAsk::Session(request) => request.command_len(),
            AnyAsk::Read(question) => question.len(),
            _ => 0,
        };
        let old_limit = command_limit::in_one_datagram(&ask, self.request.len());
        let limit = match self.config.max_command_bytes {
            Some(limit) => limit.min(MAX_LONG),
            None if self.config.max_datagram == SAFE_DATAGRAM => MAX_LONG,
            None => old_limit,
        };
        if size > limit {
            return Err(ClientError::TooLarge {
                size: size as u64,
                limit: limit as u64,
                may_have_run: false,
            });
        }
        self.xid += 1;
        let (client, xid) = (self.client, self.xid);
        let request = ClientRequest { client, xid, ask };
        let cluster = self.config.cluster;
        let written = codec::encode_client_request(&mut self.request, cluster, &request);
        let length = written.map_or(0, <[u8]>::len);
        // A longer datagram may not arrive, and only fragments are acknowledged.
        let long = length == 0 || length > self.socket.room(SAFE_DATAGRAM);
        self.long.cancel();
        self.long_request = long.then(|| codec::request_content(&request, size).into());
        if length > 0 {
            codec::accept_long_reply(&mut self.request[..length]);
        }
        Ok(PendingRequest {
            length,
            size,
            old_limit,
            sent: 0,
        })
    }

    /// Sends the encoded request to the current node. A failure counts as a lost datagram.
    fn send(&mut self, length: usize) {
        let Some(&to) = self.servers.get(&self.current) else {
            return;
        };
        match &self.long_request {
            Some(content) => self
                .long
                .begin(self.socket.clock.now(), to, content.clone()),
            None => drop(self.socket.send(&self.request[..length], to)),
        }
    }

    /// Asks a node which node leads, and whether it has the latest request.
    fn send_query(&mut self, id: NodeId) {
        let (query, buffer) = (leader_query::query(self.client, self.xid), &mut [0; 64]);
        let encoded = codec::encode_client_request(buffer, self.config.cluster, &query);
        if let (Ok(length), Some(&to)) = (encoded.map(<[u8]>::len), self.servers.get(&id)) {
            codec::accept_long_reply(buffer);
            let _ = self.socket.send(&buffer[..length], to);
        }
    }

    /// Takes the steps of the search, and handles one event: a closed port, a datagram or a
    /// timeout. Returns a final answer.
    fn turn(
        &mut self,
        search: &mut Search,
        pending: &mut PendingRequest,
        until: Time,
    ) -> Option<Outcome> {
        for step in search.take_steps() {
            match step {
                Step::Request(id) => {
                    self.current = id;
                    self.send(pending.length);
                    pending.sent += 1;
                }
                Step::Query(id) => self.send_query(id),
                Step::TryOtherAddress(id) => self.change_address(id),
            }
        }
        let now = self.now();
        if let Some(address) = self.socket.next_closed_port() {
            search.on_closed(now, self.node_at(address)?);
            return None;
        }
        if search.due() <= now {
            search.on_timeout(now);
            return None;
        }
        let fragments = self.long.send(now, &mut self.socket).unwrap_or(Time::NEVER);
        let wait = search.due().min(until).min(fragments).since(now);
        let (length, address) = self
            .socket
            .receive(&mut self.reply, wait.max(SHORTEST_WAIT))?;
        let datagram = self.socket.open(&mut self.reply, length, address).ok()??;
        let now = self.socket.clock.now();
        match self.long.receive(now, &mut self.socket, datagram, address) {
            Arrived::Reply(from, reply) => {
                self.confirm(address);
                return self.take_reply(search, from, reply);
            }
            Arrived::Part => {
                self.confirm(address);
                search.on_progress(now);
            }
            Arrived::Nothing => {}
        }
        // The node has answered the greeting as release 0.1.0 does. No reply will follow.
        let is_current = self.servers.get(&search.current()) == Some(&address);
        if is_current && self.long_request.is_some() && self.long.is_old() {
            if pending.length == 0 {
                let (size, limit) = (pending.size as u64, pending.old_limit as u64);
                return Some(Outcome::TooLarge { size, limit });
            }
            self.long_request = None;
            search.send_whole(now);
        }
        None
    }

    /// Returns the outcome if it is a final answer to the latest request.
    fn take_reply(
        &mut self,
        search: &mut Search,
        from: NodeId,
        reply: ClientReply,
    ) -> Option<Outcome> {
        let to_query = reply.xid == leader_query::query_number(self.xid);
        if reply.client != self.client || !to_query && reply.xid != self.xid {
            return None;
        }
        let outcome = match to_query {
            true => leader_query::answer(from, reply.outcome),
            false => reply.outcome,
        };
        if is_final(&outcome) {
            if !to_query && self.knows(from) {
                self.current = from;
            }
            return (!to_query).then_some(outcome);
        }
        if let Outcome::NotLeader {
            leader: Some((leader, address)),
        } = outcome
        {
            self.learn_address(leader, address);
            if self.knows(leader) {
                search.add_node(leader);
            }
        }
        search.on_answer(self.now(), from, &outcome, to_query);
        None
    }

    fn node_at(&self, address: SocketAddr) -> Option<NodeId> {
        let here = self.servers.iter().find(|(_, at)| **at == address);
        here.map(|(id, _)| *id)
    }

    /// Whether the address of this node is known.
    pub(super) fn knows(&self, id: NodeId) -> bool {
        self.servers.contains_key(&id)
    }

    /// The address to which requests for this node are sent.
    pub(super) fn address(&self, id: NodeId) -> Option<SocketAddr> {
        self.servers.get(&id).copied()
    }

    /// Stores the address of a node. A configured address is tried first.
    pub(super) fn learn_address(&mut self, id: NodeId, address: Option<SocketAddr>) {
        if let Some(address) = address
            && self.socket.plain.reaches(address)
            && self.servers.len() < MAX_SERVERS
        {
            let known = *self.servers.entry(id).or_insert(address);
            if known != address && !self.confirmed.contains(&id) {
                self.other_addresses.insert(id, address);
            }
        }
    }

    /// Tries the other address of a node that did not answer, unless it answered before. Then the
    /// datagram was probably lost.
    fn change_address(&mut self, id: NodeId) {
        if !self.confirmed.remove(&id)
            && let Some(other) = self.other_addresses.get_mut(&id)
            && let Some(address) = self.servers.get_mut(&id)
        {
            std::mem::swap(other, address);
        }
    }

    /// Notes that a node answers at this address.
    fn confirm(&mut self, address: SocketAddr) {
        if let Some(id) = self.node_at(address)
            && self.confirmed.insert(id)
        {
            self.other_addresses.remove(&id);
        }
    }
}
