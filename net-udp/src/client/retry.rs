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

mod cluster;

use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, SessionReply, SessionRequest, Time};
use bytes::Bytes;
use fastrand::Rng;

use super::answers::Answers;
use super::binding::Binding;
use super::config::ClientConfig;
use super::error::{ClientError, LastResponse};
use super::fragments::{Arrived, LongRequests};
use super::progress::Progress;
pub(super) use super::search::Target;
use super::search::{RequestInfo, Search, Step, is_final};
use super::servers::Servers;
use super::socket::AnySocket;
use super::system::ClientSystem;
use super::timers::{Answered, Timers};
use super::unread::Unread;
use crate::authentication::Keys;
use crate::codec::cluster_tag::{self, ClusterTag};
use crate::codec::{
    self, AnyAsk, ClientReply, ClientRequest, MAX_LONG, NO_NODE, Outcome, SAFE_DATAGRAM,
    leader_query,
};
use crate::compat::old_nodes;
use crate::round_trip::UNMEASURED;

/// The shortest timeout of the socket.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// A node may need this time for each byte of a command, in nanoseconds: 8 MB per second.
const TIME_PER_BYTE: u64 = 125;

/// While a client is in use, it asks for the members at this interval.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// The number of a request for whose answer no call waits, such as that one.
const BACKGROUND_XID: u64 = 0;

/// A socket, and the known nodes.
pub(super) struct Requester {
    pub(super) config: ClientConfig,
    socket: AnySocket,
    /// When the key file was read.
    keys_read: Time,
    random: Rng,
    /// The random number that identifies this client.
    client: u64,
    /// The number of the latest request, without the tag of the cluster.
    number: u32,
    binding: Binding,
    /// Whether the latest session was opened in a cluster that the client has left.
    has_left_session: bool,
    /// Whether a timeout has passed since the latest final answer.
    is_overdue: bool,
    servers: Servers,
    /// The node that the next request is sent to: the one that answered last.
    current: NodeId,
    /// The node that was asked for the members last, and when to ask it again.
    members_due: Option<(NodeId, Time)>,
    timers: Timers,
    request: Vec<u8>,
    /// The request, if it is longer than a datagram.
    long_request: Option<Bytes>,
    long: LongRequests,
    unread: Unread,
}

/// A request without a final answer.
struct PendingRequest {
    ask: AnyAsk,
    /// The length of the datagram, or 0 if the request does not fit into one.
    length: usize,
    /// The length of the command or question, and the highest that a node of release 0.1.0 accepts.
    size: usize,
    old_limit: usize,
    /// How often the request was sent, and the address of the latest copy.
    sent: u32,
    to: Option<SocketAddr>,
    /// Where another cluster has refused it.
    other_cluster: Option<SocketAddr>,
    /// When a long answer began to arrive, and how often the request had been sent by then.
    answer_begun: Option<(Time, u32)>,
    progress: Progress,
}

impl PendingRequest {
    /// What the timers learn from an answer of this size.
    fn answered(&self, now: Time, search: &Search, size: usize) -> Answered {
        // The fragments of an answer may also arrive all at once.
        let (at, sent) = self.answer_begun.unwrap_or((now, self.sent));
        Answered {
            time: at.since(search.begun()),
            sent,
            size,
            is_typical: search.is_typical(),
        }
    }
}

impl Requester {
    pub(super) fn new(config: ClientConfig, system: ClientSystem) -> Requester {
        let (mut random, keys) = (Rng::with_seed(system.seed), config.keys.as_ref());
        let socket = AnySocket::over(system.socket, system.clock, keys, random.u64(..));
        Requester {
            keys_read: Time::ZERO,
            client: cluster_tag::mark(random.u64(..)),
            random: random.fork(),
            number: 0,
            binding: Binding::new(config.timeout),
            has_left_session: false,
            is_overdue: false,
            servers: Servers::new(&config, system.local, system.lookups),
            current: NO_NODE,
            members_due: None,
            timers: Timers::new(),
            request: vec![0; socket.room(config.max_datagram)],
            long_request: None,
            long: LongRequests::new(config.cluster, config.max_datagram, &socket, random.u64(..)),
            socket,
            config,
            unread: Unread::new(),
        }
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
        let result = self.repeat(ask, target, until);
        self.long.decline_answers(&mut self.socket);
        result
    }

    fn repeat(&mut self, ask: AnyAsk, target: Target, until: Time) -> Result<Outcome, ClientError> {
        if until <= self.now() {
            return Err(self.timed_out(LastResponse::NotSent, false));
        }
        self.read_key_file();
        let only = match target {
            Target::Only(id) => Some(id),
            _ => None,
        };
        let known = self
            .servers
            .await_address(only, &self.socket.clock, until)?;
        if only.is_some() || !self.knows(self.current) {
            self.current = known;
        }
        let writes = !matches!(ask, AnyAsk::Read(_) | AnyAsk::Members);
        let lists_members = matches!(ask, AnyAsk::Members);
        let mut pending = self.prepare(ask, until)?;
        // Now, so that this call receives the list. With keys, it may expire before the next one.
        if self.members_due.is_some() {
            self.ask_for_members(lists_members);
        }
        let work = Duration::from_nanos(pending.size as u64 * TIME_PER_BYTE);
        let info = RequestInfo {
            target,
            timeout: self.timers.reply_timeout(writes, self.config.timeout),
            long: self.long_request.is_some().then_some(work),
            stretch: 1.0 + self.random.f64() / 2.0,
        };
        let (begun, nodes) = (self.now(), self.servers.nodes().collect());
        let (first, call) = (self.current, (self.client, self.number));
        self.long.expect(Answers::new(call, begun, until));
        let mut search = Search::new(begun, info, nodes, first);
        while self.now() < until {
            if self.is_for_former_cluster(&pending.ask) {
                return Ok(Outcome::Session(SessionReply::Expired));
            }
            match self.poll(&mut search, &mut pending, until) {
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
                    self.is_overdue = false;
                    if matches!(outcome, Outcome::Session(SessionReply::Opened { .. })) {
                        self.has_left_session = false;
                    }
                    if self.long_request.is_none() {
                        let (now, size) = (self.now(), outcome.size() as usize);
                        let answered = pending.answered(now, &search, size);
                        self.timers.learn(writes, &answered);
                    }
                    self.ask_for_members(lists_members);
                    return Ok(outcome);
                }
                None => {}
            }
            // Other nodes have answered at all of its addresses.
            if let Some(id) = only.filter(|id| !self.knows(*id)) {
                return Err(ClientError::UnknownServer(id));
            }
        }
        // The timeout may be shorter than the time after which a search leaves a node or address.
        self.servers.on_timeout(self.current);
        self.servers.hurry();
        if target == Target::Any && self.current == first {
            self.current = search.after(first);
        }
        self.is_overdue = true;
        let heard = match (search.last_response(), pending.other_cluster) {
            (LastResponse::Nothing, Some(address)) => LastResponse::OtherCluster(address),
            (heard, _) => heard,
        };
        let heard = pending.progress.report(until, heard);
        Err(self.timed_out(heard, writes && pending.sent > 0))
    }

    /// Whether this request names a session of a cluster that the client has left. In the current
    /// one, that number may be the session of another client.
    fn is_for_former_cluster(&self, ask: &AnyAsk) -> bool {
        use SessionRequest::{Call, Close};
        self.has_left_session && matches!(ask, AnyAsk::Session(Call { .. } | Close { .. }))
    }

    /// The number of the latest request, with the tag of the cluster.
    fn xid(&self) -> u64 {
        self.binding.tag().write(self.number.into())
    }

    fn timed_out(&self, heard: LastResponse, may_have_run: bool) -> ClientError {
        ClientError::TimedOut {
            timeout: self.config.timeout,
            heard,
            may_have_run,
        }
    }

    /// Asks the current node for the members, unless it was asked a moment ago or the call itself
    /// does so. So the client knows the nodes that replace this one. A later poll gets the reply.
    fn ask_for_members(&mut self, call_does_so: bool) {
        let (now, node) = (self.now(), self.current);
        if (self.members_due).is_some_and(|(asked, due)| asked == node && now < due) {
            return;
        }
        self.members_due = Some((node, now + MEMBERS_INTERVAL));
        if !call_does_so {
            self.request_members(self.address(node), self.binding.tag());
        }
    }

    fn request_members(&mut self, to: Option<SocketAddr>, tag: ClusterTag) {
        let (client, xid, ask) = (self.client, tag.write(BACKGROUND_XID), AnyAsk::Members);
        self.send_short(to, &ClientRequest { client, xid, ask });
    }

    /// Waits up to this time between two requests.
    pub(super) fn pause(&mut self, wait: Duration) {
        self.servers.look_up(&self.socket.clock, wait);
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
        if !self.is_for_former_cluster(&ask)
            && let Ok(pending) = self.prepare(ask, self.now())
        {
            self.send(pending.length);
        }
    }

    /// Encodes the request with the next number.
    fn prepare(&mut self, ask: AnyAsk, until: Time) -> Result<PendingRequest, ClientError> {
        let size = match &ask {
            AnyAsk::Session(request) => request.command_len(),
            AnyAsk::Read(question) => question.len(),
            _ => 0,
        };
        let old_limit = old_nodes::command_limit(&ask, self.request.len());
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
        self.number = self.number.checked_add(1).unwrap_or(1);
        self.long.cancel();
        Ok(PendingRequest {
            length: self.encode(ask.clone(), size),
            ask,
            size,
            old_limit,
            sent: 0,
            to: None,
            other_cluster: None,
            answer_begun: None,
            progress: Progress::new(self.now(), until),
        })
    }

    /// Encodes the latest request. Returns the length of its datagram, or 0 if it fits into none.
    fn encode(&mut self, ask: AnyAsk, size: usize) -> usize {
        let (client, xid) = (self.client, self.xid());
        let request = ClientRequest { client, xid, ask };
        let cluster = self.config.cluster;
        let written = codec::encode_client_request(&mut self.request, cluster, &request);
        let length = written.map_or(0, <[u8]>::len);
        // A longer datagram may not arrive, and only fragments are acknowledged.
        let long = length == 0 || length > self.socket.room(SAFE_DATAGRAM);
        self.long_request = long.then(|| codec::request_content(&request, size).into());
        if length > 0 {
            codec::accept_long_reply(&mut self.request[..length]);
        }
        length
    }

    /// Sends the encoded request to the current node. A failure counts as a lost datagram.
    fn send(&mut self, length: usize) {
        let Some(to) = self.address(self.current) else {
            return;
        };
        match &self.long_request {
            Some(content) => self.long.begin(self.now(), to, content.clone()),
            None => drop(self.socket.send(&self.request[..length], to)),
        }
    }

    /// Whether a reply is overdue, and the latest copy went to an address that has never answered.
    fn needs_fallback(&self, search: &Search, pending: &PendingRequest) -> bool {
        let is_unproven = |to| self.servers.is_unproven(to);
        self.is_overdue && !search.is_for_one_node() && pending.to.is_some_and(is_unproven)
    }

    /// Also tries a listed address. A long request follows only after an answer from there.
    fn send_to_fallback(&mut self, pending: &mut PendingRequest) {
        let Some(to) = self.servers.next_fallback() else {
            return;
        };
        if self.long_request.is_some() {
            self.send_query(Some(to));
        } else {
            pending.sent += 1;
            pending.progress.on_sent(self.now(), to);
            let _ = self.socket.send(&self.request[..pending.length], to);
        }
    }

    fn send_query(&mut self, to: Option<SocketAddr>) {
        self.send_short(to, &leader_query::request(self.client, self.xid()));
    }

    /// Sends a short request besides the latest one.
    fn send_short(&mut self, to: Option<SocketAddr>, request: &ClientRequest<AnyAsk>) {
        let buffer = &mut [0; 64];
        let encoded = codec::encode_client_request(buffer, self.config.cluster, request);
        if let (Ok(length), Some(to)) = (encoded.map(<[u8]>::len), to) {
            codec::accept_long_reply(buffer);
            let _ = self.socket.send(&buffer[..length], to);
        }
    }

    /// Takes the steps of the search, and handles one event: a closed port, a datagram or a
    /// timeout. Returns a final answer.
    fn poll(
        &mut self,
        search: &mut Search,
        pending: &mut PendingRequest,
        until: Time,
    ) -> Option<Outcome> {
        let steps = search.take_steps();
        for &step in &steps {
            match step {
                Step::Request(id) => {
                    self.current = id;
                    self.send(pending.length);
                    (pending.sent, pending.to) = (pending.sent + 1, self.address(id));
                    if let Some(to) = pending.to {
                        pending.progress.on_sent(self.now(), to);
                    }
                }
                Step::Query(id) => self.send_query(self.address(id)),
                Step::TryOtherAddress(id) => self.servers.on_timeout(id),
            }
        }
        if !steps.is_empty() && self.needs_fallback(search, pending) {
            self.send_to_fallback(pending);
        }
        let now = self.now();
        if let Some(address) = self.socket.next_closed_port() {
            pending.progress.on_closed(address);
            search.on_closed(now, self.servers.on_closed(address)?);
            return None;
        }
        if search.due() <= now {
            // A host name may have other addresses by now.
            if now >= search.begun() + UNMEASURED {
                self.servers.hurry();
            }
            self.servers.look_up(&self.socket.clock, Duration::ZERO);
            search.set_nodes(self.servers.nodes());
            search.on_timeout(now);
            self.is_overdue = true;
            return None;
        }
        self.send_round(now);
        for address in pending.progress.take_queries(now) {
            self.send_query(Some(address));
        }
        let queries = self
            .binding
            .next_round()
            .min(pending.progress.next_queries());
        let fragments = self.long.send(now, &mut self.socket).unwrap_or(Time::NEVER);
        let due = search.due().min(until).min(fragments).min(queries);
        let wait = due.since(now).max(SHORTEST_WAIT);
        let (socket, unread) = (&mut self.socket, &mut self.unread);
        let (datagram, address) = unread.next_or(|buffer| socket.receive(buffer, wait))?;
        let datagram = socket.open(datagram, address).ok()??;
        let now = socket.clock.now();
        let first = (self.long.take(now, socket, &datagram, address), address);
        let (arrived, address) = self.long.drain(now, socket, unread, first);
        self.follow_answers(now, search, pending);
        match arrived {
            Arrived::Reply(from, mut reply) if reply.client == self.client => {
                if !self.check_cluster(search, pending, (from, address), &reply) {
                    return None;
                }
                // A client without a cluster also accepts other tags.
                reply.xid = self.binding.tag().write(reply.xid);
                self.learn_from(from, address, &reply.outcome);
                search.set_nodes(self.servers.nodes());
                if pending.to == Some(address) && from != search.current() {
                    search.on_other_node(now, from);
                }
                let has_moved = from == search.current() && pending.to != self.address(from);
                if has_moved && self.long_request.is_some() && self.needs_fallback(search, pending)
                {
                    search.send_again(now);
                }
                return self.take_reply(search, pending, (from, address), reply);
            }
            Arrived::PartOfAnswer(from) => {
                (pending.progress).on_part(now, address, LastResponse::AnswerInTransit(from));
                self.binding.on_part(address, true);
                self.servers.on_part(address);
                // Otherwise it is a handshake for the answer to an earlier request.
                if pending.sent > 1 || from == search.current() {
                    pending.answer_begun.get_or_insert((now, pending.sent));
                }
                search.on_part_of_answer(now, from);
            }
            Arrived::Ack(from) | Arrived::LateAck(from) => {
                // Otherwise it concerns an earlier request.
                if self.long_request.is_some() {
                    (pending.progress).on_part(now, address, LastResponse::RequestInTransit(from));
                }
                if matches!(arrived, Arrived::Ack(_)) {
                    self.binding.on_part(address, false);
                    self.servers.on_part(address);
                    search.on_progress(now);
                }
            }
            // On a slow link, the answer waits behind it.
            Arrived::Surplus(from) => search.on_part_of_answer(now, from),
            Arrived::Reply(..) | Arrived::Nothing => {}
        }
        // The node has answered the handshake as release 0.1.0 does. No reply will follow.
        let is_current = pending.to == Some(address);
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

    /// Passes the choices among long answers to the search.
    fn follow_answers(&mut self, now: Time, search: &mut Search, pending: &mut PendingRequest) {
        if let Some((id, address)) = self.long.preferred.take()
            && search.follow_sender(id)
        {
            (self.current, pending.to) = (id, Some(address));
        }
        if let Some(id) = self.long.too_slow.take() {
            search.on_slow_sender(now, id);
        }
    }

    /// Stores what a reply shows about the addresses of the nodes.
    fn learn_from(&mut self, from: NodeId, source: SocketAddr, outcome: &Outcome) {
        self.servers.on_reply(from, source);
        match outcome {
            Outcome::Members { members, .. } => self.servers.set_members(members),
            &Outcome::NotLeader {
                leader: Some((leader, address)),
            } => self.servers.learn(leader, address),
            _ => {}
        }
    }

    /// Returns the outcome if it is a final answer to the latest request.
    fn take_reply(
        &mut self,
        search: &mut Search,
        pending: &mut PendingRequest,
        (from, address): (NodeId, SocketAddr),
        reply: ClientReply,
    ) -> Option<Outcome> {
        let to_query = reply.xid == leader_query::xid(self.xid());
        if !to_query && reply.xid != self.xid() || !search.accepts(from) {
            return None;
        }
        let outcome = if to_query {
            leader_query::answer(from, reply.outcome)
        } else {
            reply.outcome
        };
        if is_final(&outcome) {
            if !to_query && self.knows(from) {
                self.current = from;
            }
            return (!to_query).then_some(outcome);
        }
        let now = self.now();
        (pending.progress).on_answer(now, (from, address), &outcome, to_query);
        search.on_answer(now, from, &outcome, to_query);
        None
    }

    /// Whether the address of this node is known.
    pub(super) fn knows(&self, id: NodeId) -> bool {
        self.address(id).is_some()
    }

    /// The address to which requests for this node are sent.
    pub(super) fn address(&self, id: NodeId) -> Option<SocketAddr> {
        self.servers.address(id)
    }
}
