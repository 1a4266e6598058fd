//! What a client keeps from one call to the next, and the requests that it builds. A plain value.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, SessionRequest, Time};
use bytes::Bytes;
use fastrand::Rng;

use super::binding::Binding;
use super::config::ClientConfig;
use super::error::{ClientError, LastResponse};
use super::outbox::{Outbox, Transmit, encode_request};
use super::search::Target;
use super::servers::Servers;
use super::timers::Timers;
use super::upload::Upload;
use crate::codec::cluster_tag::{self, ClusterTag};
use crate::codec::{
    self, AnyAsk, ClientRequest, MAX_CONTENT, MAX_LONG, NO_NODE, SAFE_DATAGRAM, leader_query,
};
use crate::compat::old_nodes;
use crate::fragment::Reassembler;

/// While a client is in use, it asks for the members at this interval.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// A list costs the cluster as much as a read. So if answers are slow, the interval grows to the
/// time of this many calls, up to the limit.
const CALLS_PER_LIST: u32 = 10;
const MAX_MEMBERS_INTERVAL: Duration = Duration::from_secs(30);

/// The number of the requests that belong to no call. No call has it, so their replies end none.
const BACKGROUND_XID: u64 = 0;

/// The maximum memory for incomplete replies, in bytes. Nodes may fail while they send one.
const MAX_INCOMPLETE: usize = 4 * MAX_CONTENT;

pub(super) struct ClientState {
    pub(super) config: ClientConfig,
    /// The random number that identifies this client.
    pub(super) id: u64,
    /// The number of the latest request, without the tag of the cluster.
    pub(super) number: u32,
    pub(super) random: Rng,
    pub(super) binding: Binding,
    /// Whether the latest session was opened in a cluster that the client has left.
    pub(super) has_left_session: bool,
    pub(super) servers: Servers,
    /// The node at which a call begins: usually the one that answered the previous call.
    pub(super) first_node: NodeId,
    /// The node that was asked for the members last, and the time of that.
    members_asked: Option<(NodeId, Time)>,
    /// Whether a list of the members of the client's cluster has arrived.
    pub(super) has_members: bool,
    /// The time until the latest answer began. Zero if its request was long.
    pub(super) answer_time: Duration,
    pub(super) timers: Timers,
    /// Whether a reply has been late since the latest final answer, also in an earlier call.
    pub(super) is_overdue: bool,
    pub(super) upload: Upload,
    pub(super) reassembler: Reassembler,
    /// The size of the socket's receive buffer, in bytes. Nodes limit their window to it.
    pub(super) receive_buffer: usize,
    /// Room to encode the longest request that is one datagram.
    buffer: Vec<u8>,
    pub(super) outbox: Outbox,
}

/// The request of a call.
pub(super) struct Request {
    pub(super) ask: AnyAsk,
    /// The request as one datagram, if it fits into the longest one that is configured.
    pub(super) datagram: Option<Bytes>,
    /// The content of its fragments, if it is long. Then only release 0.1.0 gets the datagram.
    pub(super) content: Option<Bytes>,
}

impl Request {
    pub(super) fn is_long(&self) -> bool {
        self.content.is_some()
    }

    /// Whether the request may change anything, and so waits for a disk.
    pub(super) fn writes(&self) -> bool {
        !matches!(self.ask, AnyAsk::Read(_) | AnyAsk::Members)
    }
}

/// The length of the command or question, in bytes.
pub(super) fn payload_size(ask: &AnyAsk) -> usize {
    match ask {
        AnyAsk::Session(request) => request.command_len(),
        AnyAsk::Read(question) => question.len(),
        _ => 0,
    }
}

impl ClientState {
    pub(super) fn new(
        config: ClientConfig,
        servers: Servers,
        receive_buffer: usize,
        mut random: Rng,
    ) -> ClientState {
        let (id, for_calls) = (cluster_tag::mark(random.u64(..)), random.fork());
        let mut for_transfers = Rng::with_seed(random.u64(..));
        ClientState {
            id,
            number: 0,
            random: for_calls,
            binding: Binding::new(config.timeout),
            has_left_session: false,
            servers,
            first_node: NO_NODE,
            members_asked: None,
            has_members: false,
            answer_time: Duration::ZERO,
            timers: Timers::new(),
            is_overdue: false,
            reassembler: Reassembler::new(MAX_INCOMPLETE, for_transfers.u32(..)),
            upload: Upload::new(&config, for_transfers),
            receive_buffer,
            buffer: vec![0; config.room(config.max_datagram)],
            outbox: Outbox::new(config.cluster),
            config,
        }
    }

    /// The next call begins at `known` if it is for that node, or if the usual node has no address.
    pub(super) fn choose_first_node(&mut self, target: Target, known: NodeId) {
        if target.only().is_some() || !self.servers.knows(self.first_node) {
            self.first_node = known;
        }
    }

    /// Ends the previous request, and encodes this one with the next number.
    pub(super) fn next_request(&mut self, ask: AnyAsk) -> Result<Request, ClientError> {
        let limit = match self.config.max_command_bytes {
            Some(limit) => limit.min(MAX_LONG),
            None if self.config.max_datagram == SAFE_DATAGRAM => MAX_LONG,
            None => self.old_limit(&ask),
        };
        let size = payload_size(&ask);
        if size > limit {
            return Err(ClientError::TooLarge {
                size: size as u64,
                limit: limit as u64,
                may_have_run: false,
            });
        }
        self.number = self.number.checked_add(1).unwrap_or(1);
        self.upload.cancel();
        Ok(self.encode(ask))
    }

    /// Encodes a request with the latest number, and with the tag of the client's cluster.
    pub(super) fn encode(&mut self, ask: AnyAsk) -> Request {
        let (client, xid, size) = (self.id, self.xid(), payload_size(&ask));
        let request = ClientRequest { client, xid, ask };
        let datagram = encode_request(&mut self.buffer, self.config.cluster, &request);
        // A longer datagram may not arrive, and only fragments are acknowledged.
        let safe = self.config.room(SAFE_DATAGRAM);
        let is_long = datagram.as_ref().is_none_or(|bytes| bytes.len() > safe);
        Request {
            datagram,
            content: is_long.then(|| codec::request_content(&request, size).into()),
            ask: request.ask,
        }
    }

    /// The number of the latest request, with the tag of the cluster.
    pub(super) fn xid(&self) -> u64 {
        self.binding.tag().write(self.number.into())
    }

    /// The longest payload that a node of release 0.1.0 accepts in a request of this kind.
    pub(super) fn old_limit(&self, ask: &AnyAsk) -> usize {
        old_nodes::command_limit(ask, self.buffer.len())
    }

    /// Whether this request names a session of a cluster that the client has left. It must not be
    /// sent: in the current cluster, another client's session may have the same number.
    pub(super) fn is_for_former_cluster(&self, ask: &AnyAsk) -> bool {
        use SessionRequest::{Call, Close};
        self.has_left_session && matches!(ask, AnyAsk::Session(Call { .. } | Close { .. }))
    }

    pub(super) fn timed_out(&self, heard: LastResponse, may_have_run: bool) -> ClientError {
        ClientError::TimedOut {
            timeout: self.config.timeout,
            heard,
            may_have_run,
        }
    }

    /// Sends a copy of the request. If it is long, only its upload begins.
    pub(super) fn send(&mut self, now: Time, request: &Request, to: SocketAddr) {
        if let Some(content) = &request.content {
            self.upload.begin(now, to, content.clone());
        } else if let Some(datagram) = &request.datagram {
            self.outbox.push(to, Transmit::Datagram(datagram.clone()));
        }
    }

    /// Sends a short request without a call.
    pub(super) fn send_once(&mut self, now: Time, ask: AnyAsk) {
        if !self.is_for_former_cluster(&ask)
            && let Ok(request) = self.next_request(ask)
            && let Some(to) = self.servers.address(self.first_node)
        {
            self.send(now, &request, to);
        }
    }

    /// Asks an address which node leads, and whether it has the latest request.
    pub(super) fn send_query(&mut self, to: SocketAddr) {
        let query = leader_query::request(self.id, self.xid());
        self.outbox.push_request(to, &query);
    }

    /// Acknowledges the fragments that have arrived, and the transfers that were declined.
    pub(super) fn send_acks(&mut self) {
        (self.reassembler).send_acks(|to, ack| self.outbox.push_part(to, ack));
    }

    /// Asks all known addresses for the leader of the client's cluster, if a
    /// [round](super::absence) is due.
    pub(super) fn send_round(&mut self, now: Time) {
        let Some(probes) = self.binding.begin_round(now) else {
            return;
        };
        // This query is about no request, so a leader names itself even while it is busy.
        let query = leader_query::request(self.id, self.binding.tag().write(BACKGROUND_XID));
        for (address, probe) in probes {
            self.request_members(address, probe.tag);
            if let Some(leader) = probe.leader {
                self.outbox.push_request(leader, &query);
            }
        }
        // The call's queries come last, because a node reports a new leader to the latest query.
        for address in self.servers.all_addresses() {
            self.send_query(address);
        }
    }

    /// Whether a node has answered a call of this client, and was asked for the members then.
    pub(super) fn has_asked_for_members(&self) -> bool {
        self.members_asked.is_some()
    }

    /// Asks the first node for the members, so that the client can go on when that node is gone.
    /// Sends nothing if the node was asked a moment ago, or if `request` asks for them itself.
    pub(super) fn refresh_members(&mut self, now: Time, request: &Request) {
        let (node, interval) = (self.first_node, self.members_interval());
        if (self.members_asked).is_some_and(|(asked, at)| asked == node && now < at + interval) {
            return;
        }
        self.members_asked = Some((node, now));
        if request.ask != AnyAsk::Members
            && let Some(to) = self.servers.address(node)
        {
            self.request_members(to, self.binding.tag());
        }
    }

    fn members_interval(&self) -> Duration {
        if !self.has_members {
            return MEMBERS_INTERVAL;
        }
        (self.answer_time * CALLS_PER_LIST).clamp(MEMBERS_INTERVAL, MAX_MEMBERS_INTERVAL)
    }

    fn request_members(&mut self, to: SocketAddr, tag: ClusterTag) {
        let (client, xid, ask) = (self.id, tag.write(BACKGROUND_XID), AnyAsk::Members);
        (self.outbox).push_request(to, &ClientRequest { client, xid, ask });
    }
}
