//! Stands in for the other nodes: remembers what they have said, and replies to node 1's requests.

use std::collections::{BTreeMap, BTreeSet};

use biglock::raft::{
    AppendResult, Body, Chunk, ClusterId, Conflict, ExpectedIdentity, HeartbeatRound, Introduction,
    Raft, StorageId, VoteResult,
};
use biglock::{Message, NodeId, Position, Term};

use super::contradictions::{committed, contradict, inherited, lacks, leader};

/// The node under test.
pub(super) const OWN: NodeId = NodeId(1);
pub(super) const RIVAL: NodeId = NodeId(2);
/// Among three voters, node 1 is the first successor of this node.
pub(super) const FIRST_LEADER: NodeId = NodeId(3);
pub(super) const LEARNER: NodeId = NodeId(6);
pub(super) const SECOND_LEARNER: NodeId = NodeId(7);

/// The reserved read ID with which a leader asks for an `Introduction`.
const IDENTITY_QUERY: u64 = u64::MAX - 1;

#[derive(Default)]
pub(super) struct Peers {
    /// The messages that the peers have sent to node 1, including those that are about to race.
    pub(super) said: Vec<Message>,
    /// The messages of node 1 that are still in the network, oldest first.
    pub(super) unanswered: Vec<Message>,
    disconnected: BTreeSet<NodeId>,
    /// The peers that have missed messages, and so have only the entries that they acknowledged.
    lagging: BTreeSet<NodeId>,
    snapshot_lengths: BTreeMap<Position, u64>,
}

/// The part of node 1's state that replies depend on. A copy saves each reply a critical section.
#[derive(Clone, Copy, Default)]
pub(super) struct Outline {
    term: Term,
    last: Position,
    cluster: Option<ClusterId>,
}

impl From<&Raft> for Outline {
    fn from(raft: &Raft) -> Outline {
        Outline {
            term: raft.term(),
            last: raft.log().last(),
            cluster: raft.cluster_id(),
        }
    }
}

/// Builds a message to node 1. As in a real cluster, it names the cluster once that has an ID.
pub(super) fn addressed(node: Outline, from: NodeId, term: Term, mut body: Body) -> Message {
    let (cluster, folder) = (node.cluster, None);
    if cluster.is_some() && !matches!(body, Body::Introduction(_)) {
        let (to, request) = (ExpectedIdentity { cluster, folder }, Box::new(body));
        body = Body::Addressed { to, request };
    }
    crate::world::message(from.0, OWN.0, term.0, body)
}

impl Peers {
    pub(super) fn receive(&mut self, message: &Message) {
        if let Body::InstallSnapshot { chunk, .. } = message.body.inner()
            && let Some(head) = &chunk.head
        {
            self.snapshot_lengths.insert(head.last, head.length);
        }
        if !self.disconnected.contains(&message.to) {
            self.unanswered.push(message.clone());
        }
    }

    /// Puts the messages in the network into an order that does not depend on the race. Threads
    /// send after releasing the lock, so their messages can leave in either order.
    pub(super) fn sort_unanswered(&mut self) {
        self.unanswered.sort_by_key(|message| {
            let position = match message.body.inner() {
                Body::AppendEntries {
                    prev,
                    entries,
                    beat,
                    ..
                } => (*beat, prev.index, entries.len()),
                Body::InstallSnapshot { chunk, beat } => (*beat, chunk.offset, chunk.bytes.len()),
                Body::ReadIndex { read } => (HeartbeatRound::default(), *read, 0),
                _ => Default::default(),
            };
            (message.term, message.body.name(), position, message.to)
        });
    }

    pub(super) fn disconnect(&mut self, peer: NodeId) {
        self.disconnected.insert(peer);
        self.lagging.insert(peer);
        self.unanswered.retain(|message| message.to != peer);
    }

    pub(super) fn reconnect(&mut self, peer: NodeId) {
        self.disconnected.remove(&peer);
    }

    /// Whether correct peers could send `message` as well as everything that they have said.
    pub(super) fn could_say(&self, message: &Message) -> bool {
        !self.said.iter().any(|said| contradict(said, message))
    }

    pub(super) fn said_in(&self, term: Term) -> impl DoubleEndedIterator<Item = &Message> {
        self.said.iter().filter(move |message| message.term == term)
    }

    /// The peer that leads node 1's term, and the last entry that both are known to share.
    pub(super) fn leader_of(&self, node: Outline) -> Option<(NodeId, Position)> {
        let mut messages = self.said_in(node.term);
        let (id, inherited) = messages.find_map(|it| leader(it).zip(inherited(it)))?;
        let last = Some(node.last).filter(|last| last.term == node.term);
        Some((id, last.unwrap_or(inherited)))
    }

    /// The highest index that the messages up to `term` may have committed.
    pub(super) fn commit_index(&self, term: Term) -> u64 {
        let earlier = self.said.iter().filter(|message| message.term <= term);
        let indexes = earlier.filter_map(committed).map(|entry| entry.index);
        indexes.max().unwrap_or(0)
    }

    /// The highest index that `peer` has acknowledged in `term`.
    pub(super) fn acknowledged(&self, peer: NodeId, term: Term) -> u64 {
        let own = self.said_in(term).filter(|message| message.from == peer);
        let indexes = own.filter_map(committed).map(|entry| entry.index);
        indexes.max().unwrap_or(0)
    }

    /// The reply of a cooperative peer to `request`, unless it needs none or cannot get one.
    pub(super) fn reply(&self, node: Outline, request: &Message) -> Option<Message> {
        let (peer, mut term, answer) = (request.to, request.term, VoteResult::Granted);
        let body = match *request.body.inner() {
            Body::PreVote { last, .. } | Body::RequestVote { last, .. }
                if self.said.iter().any(|said| lacks(last, said)) =>
            {
                return None;
            }
            Body::PreVote { attempt, .. } => Body::PreVoteReply { attempt, answer },
            Body::RequestVote { .. } => Body::VoteReply { answer },
            Body::AppendEntries {
                prev,
                ref entries,
                beat,
                ..
            } => {
                let stored = self.acknowledged(peer, term);
                let is_lagging = peer >= LEARNER || self.lagging.contains(&peer);
                let answer = if is_lagging && stored < prev.index {
                    gap(prev, stored)
                } else {
                    AppendResult::Matched(stored.max(prev.index + entries.len() as u64))
                };
                Body::AppendReply { beat, answer }
            }
            Body::InstallSnapshot { ref chunk, beat } => self.store_chunk(request, chunk, beat),
            Body::TimeoutNow if node.term == term && self.leader_of(node).is_none() => {
                term.0 += 1;
                let (last, handed_over) = (node.last, true);
                Body::RequestVote { last, handed_over }
            }
            Body::ReadIndex {
                read: IDENTITY_QUERY,
            } => {
                term = Term(0);
                Body::Introduction(Introduction {
                    cluster: None,
                    folder: Some(StorageId(peer.0)),
                    member: true,
                    yours: None,
                    asks: false,
                })
            }
            Body::ReadIndex { read } if node.term == term => {
                // Give each later read a higher index, so that mixing up two reads has an effect.
                let (_, shared) = self.leader_of(node)?;
                let own_entry = shared.index + u64::from(shared.term < term);
                let is_reply = |said: &&Message| said.body.name() == "ReadIndexReply";
                let is_later = self.said_in(term).find(is_reply).is_some();
                let index = own_entry.max(self.commit_index(term) + u64::from(is_later));
                let index = Some(index);
                Body::ReadIndexReply { read, index }
            }
            _ => return None,
        };
        Some(addressed(node, peer, term, body)).filter(|reply| self.could_say(reply))
    }

    fn store_chunk(&self, request: &Message, chunk: &Chunk, beat: HeartbeatRound) -> Body {
        let stored = |said: &Message| match *said.body.inner() {
            Body::SnapshotReply { last, received, .. } if said.from == request.to => {
                (last == chunk.last).then_some(received)
            }
            _ => None,
        };
        let stored = self.said_in(request.term).filter_map(stored).max();
        let (last, mut received) = (chunk.last, stored.unwrap_or(0));
        if chunk.offset == received {
            received += chunk.bytes.len() as u64;
        }
        if self.snapshot_lengths.get(&last) == Some(&received) {
            let answer = AppendResult::Matched(last.index);
            return Body::AppendReply { beat, answer };
        }
        Body::SnapshotReply {
            last,
            received,
            beat,
        }
    }
}

/// The rejection of a follower whose log ends at index `stored`, before `prev`.
pub(super) fn gap(prev: Position, stored: u64) -> AppendResult {
    AppendResult::Conflict(Conflict {
        prev: prev.index,
        term: None,
        first: stored + 1,
    })
}
