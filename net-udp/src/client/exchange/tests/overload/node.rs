//! A scripted node with one processor, which needs time for each datagram.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::raft::ClusterId;
use biglock::{NodeId, SessionReply, Time};

use super::{Cell, Nodes, SCALE, address, ms};
use crate::codec::cluster_tag::ClusterTag;
use crate::codec::{AnyAsk, ClientReply, ClientRequest, MemberInfo, Outcome, leader_query};
use crate::locked_state::requests::RequestId;
use crate::transport::receiver::backlog::{Arrival, Backlog, READ_AHEAD};

/// What a node with an eighth of a core needs to read a datagram, to run a request, and to reply.
const READ: Duration = Duration::from_micros(40 * SCALE as u64);
const RUN: Duration = Duration::from_micros(130 * SCALE as u64);
const REPLY: Duration = Duration::from_micros(160 * SCALE as u64);

/// The time until another node confirms a command or a read.
const CONFIRMATION: Duration = ms(2);

pub(super) enum Input {
    Request(Arrival),
    /// The message of another node that permits this reply.
    Confirmation(RequestId, SocketAddr, Outcome),
}

pub(super) struct Node {
    id: NodeId,
    leader: NodeId,
    kind: Nodes,
    /// Each with the time of its arrival, in that order.
    socket: VecDeque<(Time, Input)>,
    backlog: Backlog,
    read_ahead: usize,
    pending: BTreeSet<RequestId>,
    /// The latest request of each client that was refused, and the time of that.
    held: BTreeMap<SocketAddr, (RequestId, Time)>,
    pub(super) busy_until: Time,
    pub(super) replies: Vec<(Time, SocketAddr, ClientReply)>,
    /// The longest time for which a message of another node has waited in the socket.
    pub(super) peer_delay: Duration,
}

impl Node {
    pub(super) fn new(id: u64, cell: &Cell) -> Node {
        Node {
            id: NodeId(id),
            leader: NodeId(1),
            kind: cell.nodes,
            socket: VecDeque::new(),
            backlog: Backlog::default(),
            read_ahead: 0,
            pending: BTreeSet::new(),
            held: BTreeMap::new(),
            busy_until: Time::ZERO,
            replies: Vec::new(),
            peer_delay: Duration::ZERO,
        }
    }

    /// A full socket drops only requests, because the script repeats no confirmation.
    pub(super) fn receive(&mut self, at: Time, input: Input) {
        let room = if self.kind == Nodes::SmallBuffers {
            330
        } else {
            6500
        };
        if self.socket.len() < room / SCALE || matches!(input, Input::Confirmation(..)) {
            let place = self.socket.partition_point(|(other, _)| *other <= at);
            self.socket.insert(place, (at, input));
        }
    }

    /// The time of the next [`step`](Node::step).
    pub(super) fn due(&self) -> Time {
        if !self.backlog.is_empty() {
            return self.busy_until;
        }
        (self.socket.front()).map_or(Time::NEVER, |(at, _)| self.busy_until.max(*at))
    }

    pub(super) fn step(&mut self, now: Time) {
        self.busy_until = now;
        let has_input = self.socket.front().is_some_and(|(at, _)| *at <= now);
        if !has_input || self.read_ahead == READ_AHEAD {
            self.read_ahead = 0;
            if let Some(arrival) = self.backlog.pop(now) {
                self.serve(arrival);
            }
            return;
        }
        self.read_ahead += 1;
        self.work(READ);
        match self.socket.pop_front().unwrap() {
            (_, Input::Request(arrival)) => assert!(self.backlog.push(now, arrival).is_none()),
            (at, Input::Confirmation(id, to, outcome)) => {
                self.peer_delay = self.peer_delay.max(now.since(at));
                self.pending.remove(&id);
                self.reply(id, to, outcome);
            }
        }
    }

    pub(super) fn on_election(&mut self, now: Time, leader: NodeId) {
        (self.leader, self.busy_until) = (leader, self.busy_until.max(now));
        for (to, (id, since)) in std::mem::take(&mut self.held) {
            if now.since(since) < ms(2000) {
                self.reply(id, to, self.refusal());
            }
        }
    }

    fn serve(&mut self, Arrival { request, from, .. }: Arrival) {
        let ClientRequest { client, xid, ask } = request;
        let from = from.sender;
        let id = (client, ClusterTag::of(Some(ClusterId(7))).write(xid));
        let subject = leader_query::subject(id.1, &ask);
        let outcome = match ask {
            _ if subject.is_some_and(|xid| self.pending.contains(&(client, xid))) => {
                return self.reply(id, from, Outcome::Busy);
            }
            AnyAsk::Session(_) if self.leader == self.id => Outcome::Session(SessionReply::Closed),
            AnyAsk::Read(question) => Outcome::Value(question),
            AnyAsk::Members => {
                let member = |id| {
                    (
                        NodeId(id),
                        MemberInfo {
                            voter: true,
                            address: Some(address(id)),
                        },
                    )
                };
                Outcome::Members {
                    members: [1, 2, 3].map(member).into(),
                    leader: Some(self.leader),
                }
            }
            _ => {
                self.held.insert(from, (id, self.busy_until));
                return self.reply(id, from, self.refusal());
            }
        };
        if self.pending.insert(id) {
            self.work(RUN);
            self.receive(
                self.busy_until + CONFIRMATION,
                Input::Confirmation(id, from, outcome),
            );
        }
    }

    fn refusal(&self) -> Outcome {
        let leader = Some((self.leader, Some(address(self.leader.0))));
        Outcome::NotLeader { leader }
    }

    fn reply(&mut self, (client, xid): RequestId, to: SocketAddr, outcome: Outcome) {
        self.work(REPLY);
        self.replies.push((
            self.busy_until,
            to,
            ClientReply {
                client,
                xid,
                outcome,
            },
        ));
    }

    fn work(&mut self, time: Duration) {
        self.busy_until = self.busy_until + time;
    }
}
