//! A scripted node. It answers requests and queries as the server does.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::{NodeId, Position, SessionReply, SessionRequest, Time};
use biglock_doubles::network::Link;
use biglock_udp::codec::{
    self, Ack, AnyAsk, ClientReply, ClientRequest, Content, Fragment, MemberInfo, Outcome, Part,
    SAFE_DATAGRAM,
};
use bytes::Bytes;

use super::network::{Nodes, address};
use super::sender::Sender;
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

/// A command that tells the node how long it takes, and how long its answer is.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Script {
    pub number: usize,
    pub work: Duration,
    pub answer_length: usize,
    pub padding: Bytes,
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
    /// Without it, all fragments of a reply leave at once.
    pub sender: Option<Sender>,
    /// The client and the number of the latest call.
    pub latest_call: (u64, u64),
    /// When it has first admitted the request of a call.
    pub first_admitted: Option<Time>,
    /// The session of each command that it has accepted.
    pub sessions: Vec<u64>,
    /// Whether each command is a [`Script`].
    pub runs_scripts: bool,
    /// The number of each script that has run, by its session and its sequence number.
    pub scripts: BTreeMap<(u64, u64), usize>,
    opened: u64,
    /// The replies by their numbers, with the time at which each leaves.
    pending: BTreeMap<u64, (Time, ClientReply)>,
    /// The number of the latest long reply, which is sent once.
    long_reply: Option<u64>,
    /// The latest long request, as far as it has arrived.
    upload: (u64, Vec<u8>),
    ready: Vec<Vec<u8>>,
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

    /// A cluster that node 1 leads, and whose nodes use the shipped sender of fragments.
    pub fn cluster_with_senders(ids: &[u64]) -> Nodes {
        let mut nodes = Node::cluster(ids, 5, 1);
        for (id, node) in &mut nodes {
            node.sender = Some(Sender::new(*id));
        }
        nodes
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

    fn leads(&self) -> bool {
        self.leader.is_some_and(|(id, _)| id == self.id.0)
    }

    /// When it has something to send.
    pub fn due(&self) -> Time {
        let ready = self.ready.first().map(|_| Time::ZERO);
        let times = self.pending.values().map(|(time, _)| *time);
        let fragments = self.sender.as_ref().and_then(Sender::due);
        times
            .chain(ready)
            .chain(fragments)
            .min()
            .unwrap_or(Time::NEVER)
    }

    pub fn take_replies(&mut self, now: Time) -> Vec<Vec<u8>> {
        for (xid, (time, reply)) in std::mem::take(&mut self.pending) {
            if time <= now {
                self.send(now, &reply);
            } else {
                self.pending.insert(xid, (time, reply));
            }
        }
        let packets = self.sender.as_mut().map(|sender| sender.take_packets(now));
        for mut packet in packets.unwrap_or_default() {
            self.send_part(&packet.part());
        }
        std::mem::take(&mut self.ready)
    }

    pub fn receive(&mut self, now: Time, datagram: &[u8], has_leader: bool) {
        let request = match codec::decode_part(datagram, CLUSTER).unwrap() {
            Some((_, _, part)) => self.receive_part(now, part),
            None => request(datagram),
        };
        let Some(ClientRequest { client, xid, ask }) = request else {
            return;
        };
        let is_admitted = [self.tag, NO_IDENTITY].contains(&((xid & TAG) >> 32));
        let xid = (xid & !TAG) | (self.tag << 32);
        match &mut self.sender {
            Some(sender) if xid & QUERY != 0 => sender.permit_handshake(),
            _ => self.latest_call = self.latest_call.max((client, xid)),
        }
        if self.pending.contains_key(&xid) {
            return;
        }
        let (time, outcome) = if !is_admitted {
            (now, self.name_leader())
        } else if xid & QUERY == 0 {
            // Besides its calls, a client asks for the members with the number 0.
            self.first_admitted = self.first_admitted.or((xid as u32 != 0).then_some(now));
            self.process(now, ask, has_leader)
        } else if self.pending.contains_key(&(xid & !QUERY)) && self.leader.is_some() {
            (now, Outcome::Busy)
        } else {
            (now, self.name_leader())
        };
        self.pending.insert(
            xid,
            (
                time.max(self.stalls_until),
                ClientReply {
                    client,
                    xid,
                    outcome,
                },
            ),
        );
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
            AnyAsk::Session(SessionRequest::Call {
                session,
                sequence,
                command,
                ..
            }) => {
                self.sessions.push(session);
                if self.runs_scripts {
                    let script = biglock::codec::decode(&command).unwrap();
                    return self.run_script(now, (session, sequence), &script);
                }
                Outcome::Session(SessionReply::Done(answer))
            }
            AnyAsk::Session(_) => Outcome::Session(SessionReply::Closed),
            AnyAsk::Transfer(to) => Outcome::Leads(to),
            _ => Outcome::Changed,
        };
        (now + self.work, outcome)
    }

    /// A copy of a command gets the stored reply at once.
    fn run_script(&mut self, now: Time, command: (u64, u64), script: &Script) -> (Time, Outcome) {
        let is_copy = self.scripts.insert(command, script.number).is_some();
        let ready = if is_copy { now } else { now + script.work };
        let answer = vec![0; script.answer_length].into();
        (ready, Outcome::Session(SessionReply::Done(answer)))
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
    fn receive_part(&mut self, now: Time, part: Part<'_>) -> Option<ClientRequest<AnyAsk>> {
        let piece = match part {
            Part::Piece(piece) => piece,
            Part::Greeting { number, length } => {
                let buffer = 1 << 20;
                self.send_part(&Part::GreetingReply {
                    number,
                    length,
                    buffer,
                });
                return None;
            }
            reply => {
                self.sender.as_mut()?.on_reply(now, &reply);
                return None;
            }
        };
        if self.upload.0 != piece.transfer {
            self.upload = (piece.transfer, Vec::new());
        }
        let size = usize::from(piece.size);
        let is_next = piece.index as usize * size == self.upload.1.len();
        if is_next {
            self.upload.1.extend(piece.bytes);
        }
        self.send_part(&Part::Receipt(Ack {
            transfer: piece.transfer,
            copy: 1,
            latest: piece.number,
            next: self.upload.1.len().div_ceil(size) as u32,
            bits: &[],
        }));
        let is_complete = is_next && self.upload.1.len() == piece.total as usize;
        let content = is_complete.then(|| self.upload.1.clone())?;
        match codec::decode_content(content, CLIENT, self.id).unwrap() {
            Content::Request(request) => Some(request),
            other => panic!("{other:?}"),
        }
    }

    fn send(&mut self, now: Time, reply: &ClientReply) {
        let buffer = &mut [0; SAFE_DATAGRAM];
        if let Ok(datagram) = codec::encode_client_reply(buffer, CLUSTER, self.id, reply) {
            return self.ready.push(datagram.into());
        }
        if let Some(sender) = &mut self.sender {
            return sender.begin(now, reply);
        }
        if self.long_reply.replace(reply.xid) == Some(reply.xid) {
            return;
        }
        let content = codec::reply_content(reply);
        for (bytes, index) in content.chunks(FRAGMENT).zip(0..) {
            self.send_part(&Part::Piece(Fragment {
                transfer: reply.xid,
                number: index + 1,
                total: content.len() as u32,
                size: FRAGMENT as u16,
                index,
                bytes,
            }));
        }
    }

    fn send_part(&mut self, part: &Part<'_>) {
        let buffer = &mut [0; SAFE_DATAGRAM];
        let datagram = part.encode(buffer, CLUSTER, self.id, CLIENT).unwrap();
        self.ready.push(datagram.into());
    }
}

/// The answer to a request for a backup: its whole length and a chunk, or an error.
#[derive(serde::Serialize)]
enum BackupReply {
    Chunk(u64, Bytes),
    Ended(String),
}
