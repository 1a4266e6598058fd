//! A scripted node. It answers requests and queries as the server does. Calls get a fixed answer,
//! unless the site has a [`Store`].

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use biglock::{NodeId, Position, SessionReply, SessionRequest, Time};
use biglock_doubles::network::Link;
use biglock_udp::codec::{
    self, AnyAsk, ClientReply, ClientRequest, Content, Fragment, MemberInfo, Outcome, Part,
    SAFE_DATAGRAM,
};
use biglock_udp::internals::Reassembler;
use bytes::Bytes;

use super::network::{Nodes, Socket, address};
use super::sender::Sender;
use super::store::{Origin, Store};
use crate::cluster::CLUSTER;
use crate::fake_node::request;

/// The tag of a node that knows no identity.
pub const NO_IDENTITY: u64 = 1;

/// The host of a member for which the list has no address.
pub const NO_ADDRESS: u64 = 0;

/// The bits of a request's number that have the tag, and the bit of a query.
const TAG: u64 = 0x7fff_ffff << 32;
const QUERY: u64 = 1 << 63;

/// The bytes in each fragment of a reply.
const FRAGMENT: usize = 1000;

/// How long a node remembers a client that it must notify of a new leader.
const HOLD: Duration = Duration::from_secs(2);

const CLIENT: NodeId = NodeId(0);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    #[default]
    Runs,
    /// It runs, and only other nodes reach it.
    Hidden,
    Silent,
    /// Its port is closed.
    Killed,
}

#[derive(Default)]
pub struct Node {
    id: NodeId,
    tag: u64,
    pub state: State,
    /// The leader that it names, and the host of that.
    pub leader: Option<(u64, u64)>,
    /// The number and the host of each member.
    pub members: Vec<(u64, u64)>,
    /// It waits for its first snapshot, so it serves no read.
    pub joins: bool,
    pub is_busy: bool,
    /// As the leader, it refuses single commands for lack of disk space.
    pub lacks_room: bool,
    /// The error with which it ends every backup.
    pub backup_error: Option<String>,
    /// The time that a request takes, and that of a request for the members.
    pub work: Duration,
    pub listing: Duration,
    /// The length of each answer, and of a backup after its first chunk.
    pub answer_length: usize,
    /// It answers no call before this time, and no query.
    pub stalls_until: Time,
    /// Its own link, which its replies cross before that of the client.
    pub uplink: Link,
    /// The sender of fragments for each socket. If `None`, all fragments of a reply leave at once.
    senders: Option<BTreeMap<Socket, Sender>>,
    /// The client and the number of the latest call.
    pub latest_call: (u64, u64),
    /// When it has first admitted the request of a call.
    pub first_admitted: Option<Time>,
    /// The session of each command that it has accepted.
    pub sessions: Vec<u64>,
    opened: u64,
    /// The replies by their numbers, with the time at which each leaves.
    pending: BTreeMap<(Socket, u64), (Time, ClientReply)>,
    /// With a store: the reads that wait for a leader, and the latest refusal to each socket.
    held_reads: Vec<(Socket, ClientRequest<AnyAsk>)>,
    refused: BTreeMap<Socket, (Time, u64, u64)>,
    /// The number of the latest long reply, which is sent once.
    long_reply: Option<u64>,
    uploads: Option<Reassembler>,
    owes_acks: bool,
    ready: Vec<(Socket, Vec<u8>)>,
}

impl Node {
    /// A node that names this leader, and that lists itself and the leader as the members.
    pub fn new((id, host): (u64, u64), tag: u64, leader: (u64, u64)) -> Node {
        Node {
            id: NodeId(id),
            tag,
            leader: Some(leader),
            members: vec![(id, host), leader],
            answer_length: 1,
            ..Node::default()
        }
    }

    /// A cluster in which each node has the host of its number.
    pub fn cluster(ids: &[u64], tag: u64, leader: u64) -> Nodes {
        let node = |&id| {
            let mut node = Node::new((id, id), tag, (leader, leader));
            node.members = ids.iter().map(|&id| (id, id)).collect();
            (id, node)
        };
        ids.iter().map(node).collect()
    }

    /// A cluster that the first node leads, and whose nodes use the shipped sender of fragments.
    pub fn cluster_with_senders(ids: &[u64]) -> Nodes {
        let mut nodes = Node::cluster(ids, 5, ids[0]);
        for node in nodes.values_mut() {
            node.senders = Some(BTreeMap::new());
        }
        nodes
    }

    pub fn sender(&mut self, socket: Socket) -> Option<&mut Sender> {
        let entry = self.senders.as_mut()?.entry(socket);
        Some(entry.or_insert_with(|| Sender::new(self.id.0)))
    }

    /// Whether the node that it names does lead.
    pub fn has_leader(&self, nodes: &Nodes) -> bool {
        let leader = self.leader.and_then(|(_, host)| nodes.get(&host));
        leader.is_some_and(|it| it.leads() && matches!(it.state, State::Runs | State::Hidden))
    }

    /// Gives up the requests that it holds, as after a change of the leader.
    pub fn follow(&mut self, leader: Option<u64>) {
        self.leader = leader.map(|id| (id, id));
        self.pending.clear();
    }

    /// Learns of a new leader, notifies the clients that it has refused, and serves the held reads.
    pub fn on_election(&mut self, now: Time, leader: u64, store: &mut Store) {
        self.leader = Some((leader, leader));
        for (socket, (at, client, xid)) in take(&mut self.refused) {
            if now < at + HOLD {
                self.reply_at(now, socket, (client, xid), self.name_leader());
            }
        }
        for (socket, request) in take(&mut self.held_reads) {
            self.pending.remove(&(socket, request.xid));
            self.handle(now, socket, request, true, Some(store));
        }
    }

    /// Starts a new process, which has forgotten all requests and transfers.
    pub fn restart(&mut self) {
        self.state = State::Runs;
        (self.pending, self.held_reads, self.refused) = Default::default();
        self.senders.iter_mut().for_each(BTreeMap::clear);
        self.uploads = None;
    }

    /// Answers a request that has waited for the log.
    pub fn complete(&mut self, socket: Socket, xid: u64, outcome: Outcome) {
        if let Some((time, reply)) = self.pending.get_mut(&(socket, xid)) {
            (*time, reply.outcome) = (self.stalls_until, outcome);
        }
    }

    pub fn leads(&self) -> bool {
        self.leader.is_some_and(|(id, _)| id == self.id.0)
    }

    /// When it has something to send.
    pub fn due(&self) -> Time {
        if self.owes_acks || !self.ready.is_empty() {
            return Time::ZERO;
        }
        let times = self.pending.values().map(|(time, _)| *time);
        let senders = self.senders.iter().flat_map(BTreeMap::values);
        (times.chain(senders.filter_map(Sender::due))).fold(Time::NEVER, Time::min)
    }

    pub fn take_replies(&mut self, now: Time) -> Vec<(Socket, Vec<u8>)> {
        if take(&mut self.owes_acks)
            && let Some(uploads) = &mut self.uploads
        {
            uploads.send_acks(|(_, to), ack| {
                self.ready.push((to.port().into(), encode(self.id, ack)));
            });
        }
        let due = Vec::from_iter(self.pending.extract_if(.., |_, (time, _)| *time <= now));
        for ((socket, _), (_, reply)) in due {
            self.send(now, socket, &reply);
        }
        for (socket, sender) in self.senders.iter_mut().flatten() {
            if sender.due().is_some_and(|due| due <= now) {
                for packet in sender.take_packets(now) {
                    packet.for_each_part(|it| self.ready.push((*socket, encode(self.id, &it))));
                }
            }
        }
        take(&mut self.ready)
    }

    pub fn receive(
        &mut self,
        now: Time,
        (socket, datagram): (Socket, &[u8]),
        has_leader: bool,
        mut store: Option<&mut Store>,
    ) {
        let request = match codec::decode_part(datagram, CLUSTER).unwrap() {
            Some((_, _, part)) => self.receive_part(now, socket, part),
            None => request(datagram),
        };
        let Some(request) = request else { return };
        if let Some(store) = &mut store {
            store.record(socket, &request.ask);
        }
        self.handle(now, socket, request, has_leader, store);
    }

    fn handle(
        &mut self,
        now: Time,
        socket: Socket,
        ClientRequest { client, xid, ask }: ClientRequest<AnyAsk>,
        has_leader: bool,
        store: Option<&mut Store>,
    ) {
        let is_admitted = [self.tag, NO_IDENTITY].contains(&((xid & TAG) >> 32));
        let (xid, has_store) = ((xid & !TAG) | (self.tag << 32), store.is_some());
        match self.sender(socket) {
            Some(sender) if has_store && sender.answers(xid) => return sender.permit_handshake(),
            Some(sender) if xid & QUERY != 0 => sender.permit_handshake(),
            _ => self.latest_call = self.latest_call.max((client, xid)),
        }
        if self.pending.contains_key(&(socket, xid)) {
            return;
        }
        let (time, outcome) = if !is_admitted {
            (now, self.name_leader())
        } else if xid & QUERY == 0 {
            // Besides its calls, a client asks for the members with the number 0.
            self.first_admitted = self.first_admitted.or((xid as u32 != 0).then_some(now));
            let is_read = matches!(ask, AnyAsk::Read(_) | AnyAsk::Reads(_));
            let is_write = matches!(ask, AnyAsk::Session(_) | AnyAsk::Commands { .. });
            let is_command = matches!(ask, AnyAsk::Session(SessionRequest::Call { .. }));
            match store {
                _ if is_command && self.lacks_room && self.leads() => {
                    let why = "delete data".into();
                    (now, Outcome::Refused(codec::Refused::NoRoom { why }))
                }
                Some(store) if is_write && self.leads() => {
                    let host = self.id.0;
                    store.append(now + self.work, Origin { host, socket, xid }, ask);
                    (Time::NEVER, Outcome::Undecided)
                }
                Some(store) if is_read && has_leader => store.read(now + self.work, ask),
                Some(_) if is_read || ask == AnyAsk::Members && !has_leader => {
                    (self.held_reads).push((socket, ClientRequest { client, xid, ask }));
                    (Time::NEVER, Outcome::Undecided)
                }
                _ => self.process(now, ask, has_leader),
            }
        } else if self.pending.contains_key(&(socket, xid & !QUERY)) && self.leader.is_some() {
            (now, Outcome::Busy)
        } else {
            (now, self.name_leader())
        };
        if is_admitted && time == now && matches!(outcome, Outcome::NotLeader { .. }) {
            self.refused.insert(socket, (now, client, xid));
        }
        self.reply_at(time, socket, (client, xid), outcome);
    }

    fn reply_at(&mut self, at: Time, to: Socket, (client, xid): (u64, u64), outcome: Outcome) {
        let reply = ClientReply {
            client,
            xid,
            outcome,
        };
        (self.pending.entry((to, xid))).or_insert((at.max(self.stalls_until), reply));
    }

    fn name_leader(&self) -> Outcome {
        let leader = self
            .leader
            .map(|(id, host)| (NodeId(id), Some(address(host))));
        Outcome::NotLeader { leader }
    }

    /// The outcome of a request, and when the node has it.
    fn process(&mut self, now: Time, ask: AnyAsk, has_leader: bool) -> (Time, Outcome) {
        let answer = Bytes::from(vec![7; self.answer_length]);
        let outcome = match ask {
            _ if self.is_busy => return (now, Outcome::Busy),
            AnyAsk::Backup { .. } if self.backup_error.is_some() => {
                let why = self.backup_error.clone().unwrap_or_default();
                Outcome::Value(biglock::codec::encode(&BackupReply::Ended(why)).into())
            }
            AnyAsk::Snapshot => Outcome::Snapshot(Position::default()),
            AnyAsk::Read(_) | AnyAsk::Members | AnyAsk::Backup { .. }
                if self.joins || !has_leader =>
            {
                return (Time::NEVER, self.name_leader());
            }
            AnyAsk::Read(_) => Outcome::Value(answer),
            AnyAsk::Members => return (now + self.listing, self.list_members()),
            AnyAsk::Backup { offset, .. } => {
                let total = 1 + answer.len() as u64;
                let chunk = if offset == 0 {
                    answer.slice(..1)
                } else {
                    answer
                };
                Outcome::Value(biglock::codec::encode(&BackupReply::Chunk(total, chunk)).into())
            }
            _ if !self.leads() => return (now, self.name_leader()),
            AnyAsk::Session(SessionRequest::Open { .. }) => {
                self.opened += 1;
                let session = 1000 * self.tag + self.opened;
                Outcome::Session(SessionReply::Opened { session })
            }
            AnyAsk::Session(SessionRequest::Call { session, .. }) => {
                self.sessions.push(session);
                Outcome::Session(SessionReply::Done(answer))
            }
            AnyAsk::Session(_) => Outcome::Session(SessionReply::Closed),
            AnyAsk::Transfer(to) => Outcome::Leads(to),
            _ => Outcome::Changed,
        };
        (now + self.work, outcome)
    }

    fn list_members(&self) -> Outcome {
        let member = |&(id, host)| {
            let (voter, address) = (true, (host != NO_ADDRESS).then(|| address(host)));
            (NodeId(id), MemberInfo { voter, address })
        };
        Outcome::Members {
            members: self.members.iter().map(member).collect(),
            leader: self.leader.map(|(id, _)| NodeId(id)),
        }
    }

    /// Returns the request that this part completes.
    fn receive_part(
        &mut self,
        now: Time,
        socket: Socket,
        part: Part<'_>,
    ) -> Option<ClientRequest<AnyAsk>> {
        let piece = match part {
            Part::Piece(piece) => piece,
            Part::Greeting { number, length } => {
                let reply = Part::GreetingReply {
                    number,
                    length,
                    buffer: 1 << 20,
                };
                self.ready.push((socket, encode(self.id, &reply)));
                return None;
            }
            reply => {
                self.sender(socket)?.on_reply(now, &reply);
                return None;
            }
        };
        self.owes_acks = true;
        let new = || Reassembler::new(0, now.since(Time::ZERO).as_micros() as u32);
        let from = (CLIENT, (address(0).ip(), socket as u16).into());
        let content = self
            .uploads
            .get_or_insert_with(new)
            .add(now, from, &[piece]);
        match codec::decode_content(content.unwrap()?, CLIENT, self.id).unwrap() {
            Content::Request(request) => Some(request),
            other => panic!("{other:?}"),
        }
    }

    fn send(&mut self, now: Time, socket: Socket, reply: &ClientReply) {
        let buffer = &mut [0; SAFE_DATAGRAM];
        if let Ok(datagram) = codec::encode_client_reply(buffer, CLUSTER, self.id, reply) {
            return self.ready.push((socket, datagram.into()));
        }
        if let Some(sender) = self.sender(socket) {
            return sender.begin(now, reply);
        }
        if self.long_reply.replace(reply.xid) == Some(reply.xid) {
            return;
        }
        let content = codec::reply_content(reply);
        for (bytes, index) in content.chunks(FRAGMENT).zip(0..) {
            let piece = Part::Piece(Fragment {
                transfer: reply.xid,
                number: index + 1,
                total: content.len() as u32,
                size: FRAGMENT as u16,
                index,
                bytes,
            });
            self.ready.push((socket, encode(self.id, &piece)));
        }
    }
}

fn encode(from: NodeId, part: &Part<'_>) -> Vec<u8> {
    let buffer = &mut [0; SAFE_DATAGRAM];
    part.encode(buffer, CLUSTER, from, CLIENT).unwrap().into()
}

/// The answer to a request for a backup: its whole length and a chunk, or an error.
#[derive(serde::Serialize)]
enum BackupReply {
    Chunk(u64, Bytes),
    Ended(String),
}
