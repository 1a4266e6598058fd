//! The state that a lane keeps between requests, and the encoding of its requests. It does no I/O.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, SessionRequest, Time};
use bytes::Bytes;
use fastrand::Rng;

use super::outbox::{Outbox, Transmit, encode_request};
use super::search::Target;
use super::timers::Timers;
use super::upload::Upload;
use crate::client::cluster::Knowledge;
use crate::client::cluster::binding::Binding;
use crate::client::cluster::servers::Servers;
use crate::client::config::ClientConfig;
use crate::codec::cluster_tag::{self, ClusterTag};
use crate::codec::{
    self, AnswerDigest, AnyAsk, BYTES_PER_CALL, ClientReply, ClientRequest, MAX_CONTENT, NO_NODE,
    SAFE_DATAGRAM, leader_query,
};
use crate::fragment::Reassembler;

/// How often a client refreshes its member list while it is making requests.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// When replies are slow, the member list is refreshed only about once per this many requests, but
/// at least every `MAX_MEMBERS_INTERVAL`. Each refresh costs the cluster as much as a read.
const REQUESTS_PER_LIST: u32 = 10;
const MAX_MEMBERS_INTERVAL: Duration = Duration::from_secs(30);

/// The request ID of background requests, such as member list refreshes. Other requests are
/// numbered from 1, so their replies are never confused.
const BACKGROUND_XID: u64 = 0;

/// The request number of a listener. It differs from `BACKGROUND_XID`, because a node would take
/// the request for a duplicate while a member list refresh of the same lane is pending.
const LISTEN_NUMBER: u32 = u32::MAX - 4;

/// The highest number of an ordinary request. It leaves a gap, because an overloaded node drops a
/// request when the one with the next number arrives.
const MAX_REQUEST_NUMBER: u32 = LISTEN_NUMBER - 2;

/// The memory limit for partly reassembled replies, in bytes. It allows for several replies,
/// because a node may fail partway through sending one.
const MAX_INCOMPLETE: usize = 4 * MAX_CONTENT;

pub(crate) struct ClientState {
    pub(crate) config: ClientConfig,
    /// The random number that identifies this lane to the nodes, which see it as a client.
    pub(crate) id: u64,
    /// The sequence number of the latest request. With the cluster tag, it forms the request ID.
    pub(crate) number: u32,
    /// How many times the previous request was sent.
    pub(crate) attempts: u32,
    /// The recipient of each attempt at that request, except for those answered with `NotLeader`,
    /// and the sender of the final reply. `NO_NODE` stands for an unknown node.
    pub(crate) recipients: Vec<NodeId>,
    /// Whether a copy of that request may still run, whatever its final reply said.
    pub(crate) has_stray_attempt: bool,
    pub(crate) random: Rng,
    pub(crate) binding: Binding,
    pub(crate) servers: Servers,
    /// The node that the next request tries first: usually the one that answered the previous
    /// request.
    pub(crate) first_node: NodeId,
    members_asked: Option<MembersAsked>,
    /// Whether the client has received a member list.
    pub(crate) has_members: bool,
    /// The latency of the last answered request, up to the start of its reply. Zero if the request
    /// was fragmented.
    pub(crate) answer_time: Duration,
    pub(crate) timers: Timers,
    /// Whether a retry timer or a request has timed out since the client last received a final
    /// reply.
    pub(crate) is_overdue: bool,
    pub(crate) upload: Upload,
    pub(crate) reassembler: Reassembler,
    /// The size of the socket's receive buffer, in bytes. The client advertises it to nodes, which
    /// limit the reply fragments in flight accordingly.
    pub(crate) receive_buffer: usize,
    /// A scratch buffer for encoding requests, sized for the largest allowed datagram.
    buffer: Vec<u8>,
    pub(crate) outbox: Outbox,
}

/// Which node the client last asked for the member list, and when.
#[derive(Clone, Copy)]
struct MembersAsked {
    node: NodeId,
    at: Time,
}

/// A request, together with its encoded forms, which are reused for retries.
pub(crate) struct Request {
    pub(crate) ask: AnyAsk,
    /// The request encoded as a single datagram, if it fits within `max_datagram`.
    pub(crate) datagram: Option<Bytes>,
    /// The bytes to send in fragments, if the request is large.
    pub(crate) content: Option<Bytes>,
}

impl Request {
    pub(crate) fn is_long(&self) -> bool {
        self.content.is_some()
    }

    pub(crate) fn is_batch(&self) -> bool {
        self.ask.batch_len().is_some()
    }

    /// Whether the request is fragmented because of a single large command or query.
    pub(crate) fn is_large(&self) -> bool {
        self.is_long() && !self.is_batch()
    }

    /// Whether the request may change state, in which case its latency includes a disk write.
    pub(crate) fn writes(&self) -> bool {
        !matches!(
            self.ask,
            AnyAsk::Read(_) | AnyAsk::Reads(_) | AnyAsk::Watches { .. } | AnyAsk::Members
        )
    }

    /// Whether the request does no harm in the wrong cluster. An unused session just expires.
    pub(crate) fn is_harmless(&self) -> bool {
        !self.writes() || matches!(self.ask, AnyAsk::Session(SessionRequest::Open { .. }))
    }
}

/// Whether a reply with this request ID answers [`ClientState::ask_for_tag`].
pub(crate) fn answers_poll(xid: u64) -> bool {
    let without_tag = |xid| ClusterTag::UNKNOWN.write(xid);
    without_tag(xid) == without_tag(leader_query::xid(BACKGROUND_XID))
}

/// The size of the request's commands or queries, in bytes. Zero for other requests.
pub(crate) fn payload_size(ask: &AnyAsk) -> usize {
    match ask {
        AnyAsk::Session(request) => request.command_len(),
        AnyAsk::Read(question) => question.len(),
        AnyAsk::Commands { commands, .. } => {
            let sizes = commands.iter().map(|it| it.command.len() + BYTES_PER_CALL);
            sizes.sum()
        }
        AnyAsk::Reads(queries) => queries.iter().map(|it| it.len() + BYTES_PER_CALL).sum(),
        AnyAsk::Watches { polls, .. } => {
            let overhead = BYTES_PER_CALL + size_of::<AnswerDigest>();
            polls.iter().map(|it| it.query.len() + overhead).sum()
        }
        _ => 0,
    }
}

impl ClientState {
    pub(crate) fn new(
        config: ClientConfig,
        servers: Servers,
        receive_buffer: usize,
        mut random: Rng,
    ) -> ClientState {
        let (id, for_requests) = (cluster_tag::mark(random.u64(..)), random.fork());
        let mut for_transfers = Rng::with_seed(random.u64(..));
        ClientState {
            id,
            number: 0,
            attempts: 0,
            recipients: Vec::new(),
            has_stray_attempt: false,
            random: for_requests,
            binding: Binding::new(),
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
            buffer: vec![0; config.capacity(config.max_datagram)],
            outbox: Outbox::new(config.cluster),
            config,
        }
    }

    /// A copy of what other lanes should know.
    pub(crate) fn knowledge(&self) -> Knowledge {
        Knowledge {
            servers: self.servers.clone(),
            first_node: self.first_node,
            binding: self.binding,
        }
    }

    /// Sets the node that the next request tries first to `known`, if the request is for that
    /// specific node or the previous choice has no address. `known` must have an address.
    pub(crate) fn choose_first_node(&mut self, target: Target, known: NodeId) {
        if target.only().is_some() || !self.servers.knows(self.first_node) {
            self.first_node = known;
        }
    }

    /// Assigns the next request number to a new request, and encodes it. Cancels any unfinished
    /// upload of the previous request.
    pub(crate) fn next_request(&mut self, ask: AnyAsk) -> Request {
        self.number = self.number % MAX_REQUEST_NUMBER + 1;
        self.upload.cancel();
        self.recipients.clear();
        self.encode(ask)
    }

    /// Encodes a request with the current request number and the client's cluster tag.
    pub(crate) fn encode(&mut self, ask: AnyAsk) -> Request {
        let (client, xid, size) = (self.id, self.xid(), payload_size(&ask));
        let request = ClientRequest { client, xid, ask };
        let datagram = encode_request(&mut self.buffer, self.config.cluster, &request);
        // Fragment any request above the safe datagram size, even if `max_datagram` allows more.
        // The network may drop larger datagrams, and only fragments have acks that reveal this.
        let safe = self.config.capacity(SAFE_DATAGRAM);
        let is_long = datagram.as_ref().is_none_or(|bytes| bytes.len() > safe);
        Request {
            datagram,
            content: is_long.then(|| codec::request_content(&request, size).into()),
            ask: request.ask,
        }
    }

    /// The ID of the current request, which combines its sequence number and the cluster tag.
    pub(crate) fn xid(&self) -> u64 {
        self.binding.tag().write(self.number.into())
    }

    /// Queues one attempt of the request. For a fragmented request, this only starts the upload.
    pub(crate) fn send(&mut self, now: Time, request: &Request, to: SocketAddr) {
        if let Some(content) = &request.content {
            self.upload.begin(now, to, content.clone());
        } else if let Some(datagram) = &request.datagram {
            self.outbox.push(to, Transmit::Datagram(datagram.clone()));
        }
    }

    /// Queues a small request once, without retries and without waiting for a reply.
    pub(crate) fn send_once(&mut self, now: Time, ask: AnyAsk) {
        let request = self.next_request(ask);
        if let Some(to) = self.servers.address(self.first_node) {
            self.send(now, &request, to);
        }
    }

    /// Asks the node at `to` who the leader is, and whether it is processing the current request.
    pub(crate) fn send_query(&mut self, to: SocketAddr) {
        let query = leader_query::request(self.id, self.xid());
        self.outbox.push_request(to, &query);
    }

    /// Queues acks for the reply fragments received so far. An unwanted reply is acknowledged in
    /// full, which makes its sender stop.
    pub(crate) fn send_acks(&mut self) {
        (self.reassembler).send_acks(|to, ack| self.outbox.push_part(to, ack));
    }

    /// Asks the node at `to` for its cluster's tag. The reply belongs to no request.
    pub(crate) fn ask_for_tag(&mut self, to: SocketAddr) {
        let query = leader_query::request(self.id, ClusterTag::FOREIGN.write(BACKGROUND_XID));
        self.outbox.push_request(to, &query);
    }

    /// Asks the node at `to` to send the notices for `listener` to this lane.
    pub(crate) fn ask_for_notices(&mut self, listener: u64, to: SocketAddr) {
        self.send_in_background(AnyAsk::Listen { listener }, LISTEN_NUMBER.into(), to);
    }

    fn send_in_background(&mut self, ask: AnyAsk, number: u64, to: SocketAddr) {
        let (client, xid) = (self.id, self.binding.tag().write(number));
        (self.outbox).push_request(to, &ClientRequest { client, xid, ask });
    }

    /// Whether `reply` answers [`ask_for_notices`](Self::ask_for_notices) on this lane.
    pub(crate) fn is_notice(&self, reply: &ClientReply) -> bool {
        reply.client == self.id && reply.xid as u32 == LISTEN_NUMBER
    }

    /// Whether the client has ever requested the member list, which it first does after its first
    /// answered request.
    pub(crate) fn has_asked_for_members(&self) -> bool {
        self.members_asked.is_some()
    }

    /// Requests the member list from `first_node` in the background, so that the client knows other
    /// nodes to fail over to. Sends nothing if that node was asked recently, or if `request` is
    /// itself a request for the member list.
    pub(crate) fn refresh_members(&mut self, now: Time, request: &Request) {
        let (node, interval) = (self.first_node, self.members_interval());
        if (self.members_asked).is_some_and(|last| last.node == node && now < last.at + interval) {
            return;
        }
        self.members_asked = Some(MembersAsked { node, at: now });
        if request.ask != AnyAsk::Members
            && let Some(to) = self.servers.address(node)
        {
            self.send_in_background(AnyAsk::Members, BACKGROUND_XID, to);
        }
    }

    fn members_interval(&self) -> Duration {
        if !self.has_members {
            return MEMBERS_INTERVAL;
        }
        (self.answer_time * REQUESTS_PER_LIST).clamp(MEMBERS_INTERVAL, MAX_MEMBERS_INTERVAL)
    }
}
