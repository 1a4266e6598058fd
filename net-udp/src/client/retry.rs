//! Sends one request and waits for its answer: chooses the node, repeats the request, and decides
//! which answers are final.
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
use super::error::{ClientError, LastResponse};
use super::fragments::{Arrived, LongRequests};
use super::socket::ClientSocket;
use crate::authentication::Keys;
use crate::codec::{
    self, AnyAsk, ClientRequest, MAX_DATAGRAM, MAX_LONG, Outcome, Refused, SAFE_DATAGRAM,
};
use crate::compat::command_limit;
use crate::random;
use crate::socket::{Datagrams, any_address};

/// How long to wait for an answer before another node is tried. Doubles each time,
const FIRST_WAIT: Duration = Duration::from_millis(100);
/// up to this limit.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// The shortest timeout of the socket.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// The pause after a node was busy or knew no leader. Doubles each time, with a random factor,
const FIRST_PAUSE: Duration = Duration::from_millis(5);
/// up to this limit.
const LONGEST_PAUSE: Duration = Duration::from_millis(160);

/// A node may need this time for each byte of a command, in nanoseconds: 8 MB per second.
const TIME_PER_BYTE: u64 = 125;

/// The maximum number of nodes whose addresses are stored.
const MAX_SERVERS: usize = 64;

/// The node that must process a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The leader, which may change.
    Leader,
    /// Any node.
    Any,
    /// This node.
    Only(NodeId),
}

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
    request: Vec<u8>,
    /// The request, if it is longer than a datagram.
    long_request: Option<Bytes>,
    long: LongRequests,
    reply: Vec<u8>,
}

/// A request without a final answer.
struct PendingRequest {
    target: Target,
    /// The deadline.
    until: Time,
    /// The length of the datagram, or 0 if the request does not fit into one.
    length: usize,
    /// The length of the command or question, and the highest that a node of release 0.1.0 accepts.
    size: usize,
    old_limit: usize,
    /// How often the request was sent.
    sent: u32,
    /// How many times a node named another leader since the last pause.
    hops: u32,
    wait: Duration,
    pause: Duration,
    last_response: LastResponse,
    /// The latest node that did not respond, and the time until which nodes that name it as the
    /// leader are ignored.
    silent: Option<(NodeId, Time)>,
}

impl Requester {
    pub(super) fn new(config: ClientConfig) -> Result<Requester, ClientError> {
        let current = config.validate().map_err(ClientError::Config)?;
        // An IPv6 socket reaches both kinds of addresses.
        let any = any_address(config.servers.values().all(SocketAddr::is_ipv4));
        let number = || random::number().map_err(ClientError::Socket);
        let socket = ClientSocket::bind(any, config.keys.as_ref()).map_err(ClientError::Socket)?;
        Ok(Requester {
            keys_read: Time::ZERO,
            client: number()?,
            random: Rng::with_seed(number()?),
            xid: 0,
            servers: config.servers.clone(),
            other_addresses: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            current,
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
        let mut pending = self.prepare(ask, target, until)?;
        while self.now() < until {
            match self.try_once(&mut pending) {
                // The limit is the same for all copies at this node. Other nodes may have a higher
                // one, and so may this node before a restart.
                Some(Outcome::TooLarge { size, limit }) => {
                    return Err(ClientError::TooLarge {
                        size,
                        limit,
                        may_have_run: pending.sent > 1,
                    });
                }
                Some(outcome) => return Ok(outcome),
                None => {}
            }
        }
        Err(ClientError::TimedOut {
            timeout: self.config.timeout,
            heard: pending.last_response,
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
            keys.reload_and_log(|file| std::fs::read(file));
        }
    }

    /// Sends a request once, without waiting for an answer.
    pub(super) fn send_once(&mut self, ask: AnyAsk) {
        if let Ok(pending) = self.prepare(ask, Target::Any, Time::ZERO) {
            self.send(pending.length);
        }
    }

    /// Encodes the request with the next number.
    fn prepare(
        &mut self,
        ask: AnyAsk,
        target: Target,
        until: Time,
    ) -> Result<PendingRequest, ClientError> {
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
            target,
            until,
            length,
            size,
            old_limit,
            sent: 0,
            hops: 0,
            wait: FIRST_WAIT,
            pause: FIRST_PAUSE,
            last_response: LastResponse::Nothing,
            silent: None,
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

    /// Sends the request to one node. If there is no final answer, chooses the node for the next
    /// attempt.
    fn try_once(&mut self, pending: &mut PendingRequest) -> Option<Outcome> {
        self.send(pending.length);
        let asked = self.current;
        pending.sent += 1;
        let by = pending.until.min(self.now() + pending.wait);
        let Some(outcome) = self.receive(Some(asked), by, pending) else {
            if self.long_request.is_some() && self.long.is_old() {
                if pending.length > 0 {
                    // The node receives only whole messages.
                    self.long_request = None;
                    return None;
                }
                return Some(Outcome::TooLarge {
                    size: pending.size as u64,
                    limit: pending.old_limit as u64,
                });
            }
            // The datagram may be lost, so this node is tried again, after the others.
            self.change_address(asked);
            pending.wait = LONGEST_WAIT.min(pending.wait * 2);
            pending.silent = Some((asked, self.now() + FIRST_WAIT));
            self.next_node(pending.target);
            return None;
        };
        let Some(response) = not_final(asked, &outcome) else {
            return Some(outcome);
        };
        match outcome {
            Outcome::NotLeader {
                leader: Some((leader, address)),
            } if pending.target == Target::Leader => {
                self.learn_address(leader, address);
                let is_silent = |(id, until)| id == leader && self.now() < until;
                let there = leader != asked && !pending.silent.is_some_and(is_silent);
                // Two nodes that name each other as the leader would cause a loop, so pause after a
                // few hops.
                if there && self.knows(leader) && pending.hops < 2 {
                    pending.hops += 1;
                    self.current = leader;
                    return None;
                }
                let from = asked;
                pending.last_response = LastResponse::SilentLeader { from, leader };
            }
            Outcome::Busy => pending.last_response = response,
            _ => {
                pending.last_response = response;
                self.next_node(pending.target);
            }
        }
        self.pause(pending)
    }

    /// Selects the next node.
    fn next_node(&mut self, target: Target) {
        if matches!(target, Target::Only(_)) {
            return;
        }
        let next = self.servers.keys().find(|&&id| id > self.current);
        let first = self.servers.keys().next();
        if let Some(&id) = next.or(first) {
            self.current = id;
        }
    }

    /// Whether the address of this node is known.
    pub(super) fn knows(&self, id: NodeId) -> bool {
        self.servers.contains_key(&id)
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
        let here = self.servers.iter().find(|(_, at)| **at == address);
        if let Some((&id, _)) = here
            && self.confirmed.insert(id)
        {
            self.other_addresses.remove(&id);
        }
    }

    /// Pauses before the next attempt. A late answer may still arrive in the meantime.
    fn pause(&mut self, pending: &mut PendingRequest) -> Option<Outcome> {
        let part = 0.5 + self.random.f64() / 2.0;
        let until = self.now() + pending.pause.mul_f64(part);
        pending.hops = 0;
        pending.pause = LONGEST_PAUSE.min(pending.pause * 2);
        self.receive(None, pending.until.min(until), pending)
    }

    /// Waits for an answer to the latest request: a final one from any node, or any from `asked`.
    /// While a long message makes progress, this waits longer.
    fn receive(
        &mut self,
        asked: Option<NodeId>,
        mut until: Time,
        pending: &mut PendingRequest,
    ) -> Option<Outcome> {
        loop {
            let now = self.now();
            let left = until.since(now);
            if left.is_zero() {
                return None;
            }
            let due = self.long.send(now, &mut self.socket);
            let left = due.map_or(left, |due| due.since(now).max(SHORTEST_WAIT).min(left));
            self.socket.plain.udp.set_read_timeout(Some(left)).ok()?;
            let Ok((length, address, _)) = self.socket.plain.receive(&mut self.reply, false) else {
                // This is a timeout, or an ICMP error for an earlier datagram, which does not
                // concern the current one.
                continue;
            };
            let opened = self.socket.open(&mut self.reply, length, address);
            let Ok(Some(datagram)) = opened else {
                continue;
            };
            let now = self.socket.clock.now();
            let (from, reply) = match self.long.receive(now, &mut self.socket, datagram, address) {
                Arrived::Reply(from, reply) => (from, reply),
                Arrived::Part => {
                    self.confirm(address);
                    let work = Duration::from_nanos(pending.size as u64 * TIME_PER_BYTE);
                    until = pending.until.min(until.max(now + pending.wait + work));
                    continue;
                }
                // The node has answered the greeting as release 0.1.0 does. No reply will follow.
                Arrived::Nothing
                    if asked.is_some()
                        && self.long_request.is_some()
                        && self.servers.get(&self.current) == Some(&address)
                        && self.long.is_old() =>
                {
                    return None;
                }
                Arrived::Nothing => continue,
            };
            self.confirm(address);
            if (reply.client, reply.xid) != (self.client, self.xid) {
                continue;
            }
            let late = not_final(from, &reply.outcome).filter(|_| asked != Some(from));
            let Some(response) = late else {
                if self.knows(from) {
                    self.current = from;
                }
                return Some(reply.outcome);
            };
            // A node may need longer than the client waits for it, for example to find out that
            // there is no leader. Its late answer is the reason if no other arrives, unless it
            // names a leader, which may still answer.
            let names_leader = matches!(reply.outcome, Outcome::NotLeader { leader: Some(_) });
            if pending.last_response == LastResponse::Nothing && !names_leader {
                pending.last_response = response;
            }
        }
    }
}

/// What an answer shows about the cluster. `None` if the answer is final.
fn not_final(from: NodeId, outcome: &Outcome) -> Option<LastResponse> {
    match outcome {
        Outcome::NotLeader { .. } => Some(LastResponse::NoLeader(from)),
        Outcome::Busy => Some(LastResponse::Busy(from)),
        Outcome::Undecided => Some(LastResponse::Undecided(from)),
        Outcome::Refused(Refused::Removed) => Some(LastResponse::Removed(from)),
        _ => None,
    }
}
