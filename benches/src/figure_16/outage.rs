//! Simulates one leader crash and the following election, with Biglock's protocol in virtual time.
//!
//! The setup follows section 9.3 of the Raft paper. Before the crash, all four followers receive a
//! heartbeat at the same time. Their logs have different lengths, so only the two followers with
//! the longest logs can win an election.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::raft::{
    Ballot, Body, Entry, HardState, HeartbeatRound, Members, Payload, Position, Raft, Settings,
    StepContext, Stored, Term, WriteId,
};
use biglock::{Message, NodeId, Time};
use fastrand::Rng;

/// The number of servers, including the leader that crashes. That leader has the highest node ID.
const SERVERS: u64 = 5;

/// The term of the leader that crashes.
const TERM: Term = Term(1);

/// The parameters of a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// The minimum election timeout.
    pub min: Duration,
    /// The maximum election timeout.
    pub max: Duration,
    /// Whether a node runs a pre-vote before it becomes a candidate.
    pub pre_vote: bool,
    /// Whether the followers campaign in order of node ID, instead of after random timeouts.
    pub ordered_succession: bool,
    /// Whether a candidate sends its vote requests while it is still persisting its own vote.
    pub early_requests: bool,
    /// The one-way network delay between servers.
    pub message: Duration,
    /// The time that a candidate takes to persist its own vote.
    pub own_write: Duration,
    /// The duration of a disk write. Persisting a candidate's own vote takes `own_write` instead.
    pub write: Duration,
}

/// The time without a leader after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The time from the crash until all surviving servers have heard from the new leader.
    pub lasted: Duration,
    /// The number of terms that had several candidates but no winner.
    pub split_votes: usize,
}

/// Simulates a leader crash at a random point between two heartbeats. The heartbeat interval is
/// half the minimum election timeout. Returns `None` if no new leader is elected within `timeout`.
pub fn crash(conditions: Conditions, timeout: Duration, random: &mut Rng) -> Option<Outage> {
    let mut cluster = Survivors::start(conditions, random);
    let crashed = Time::ZERO + (conditions.min / 2).mul_f64(random.f64());
    while !cluster.agree_on_a_leader() {
        let now = cluster.next_event();
        if now.since(crashed) > timeout {
            return None;
        }
        cluster.run(now, random);
    }
    Some(Outage {
        lasted: cluster.now.since(crashed),
        split_votes: cluster.split_votes(),
    })
}

/// A server that survives the leader's crash. Besides the Raft state machine, it holds the state
/// that a real node keeps in its election and disk threads.
struct Survivor {
    raft: Raft,
    ballot: Option<Ballot>,
    /// The completion time and ID of the disk write in progress.
    writing: Option<(Time, WriteId)>,
    /// The time at which this server's next timer fires or its disk write completes.
    due: Time,
}

struct Survivors {
    conditions: Conditions,
    now: Time,
    servers: Vec<Survivor>,
    /// The messages in transit, each with its arrival time.
    wire: Vec<(Time, Message)>,
    /// The number of candidates in each term.
    candidates: BTreeMap<Term, usize>,
}

impl Survivors {
    /// Creates the followers as they are at time zero, when the leader sends its last heartbeat.
    fn start(conditions: Conditions, random: &mut Rng) -> Survivors {
        let leader = NodeId(SERVERS);
        let mut lengths: Vec<u64> = (1..SERVERS).rev().collect();
        // With ordered succession, the same node always campaigns first. Shuffle the log lengths,
        // so that this node does not always have the longest log. Random timeouts need no shuffle,
        // because any node may campaign first.
        if conditions.ordered_succession {
            random.shuffle(&mut lengths);
        }
        let server = |id| {
            let mut settings =
                Settings::new(NodeId(id), Members::voting((1..=SERVERS).map(NodeId)));
            settings.election_timeout_min = conditions.min;
            settings.election_timeout_max = conditions.max;
            settings.heartbeat = conditions.min / 2;
            settings.pre_vote = conditions.pre_vote;
            // Enable check-quorum together with pre-vote. Both belong to the protection against
            // disruptive servers, which the Raft paper's implementation lacked.
            settings.check_quorum = conditions.pre_vote;
            let entry = |_| Entry {
                term: TERM,
                time: Time::ZERO,
                payload: Payload::Noop,
            };
            let vote = HardState {
                term: TERM,
                voted_for: Some(leader),
            };
            let stored = Stored::new(vote).with_entries((0..lengths[id as usize - 1]).map(entry));
            let at = StepContext {
                now: Time::ZERO,
                random: random.u64(..),
            };
            let mut raft = Raft::new(at, settings, stored);
            if conditions.ordered_succession {
                raft.order_succession();
            }
            Survivor {
                due: raft.election_deadline().unwrap_or(Time::NEVER),
                raft,
                ballot: None,
                writing: None,
            }
        };
        let heartbeat = |id| Message {
            from: leader,
            to: NodeId(id),
            term: TERM,
            body: Body::AppendEntries {
                prev: Position::default(),
                entries: Vec::new().into(),
                commit: 0,
                beat: HeartbeatRound::default(),
            },
        };
        let arrival = Time::ZERO + conditions.message;
        Survivors {
            conditions,
            now: Time::ZERO,
            servers: (1..SERVERS).map(server).collect(),
            wire: (1..SERVERS).map(|id| (arrival, heartbeat(id))).collect(),
            candidates: BTreeMap::new(),
        }
    }

    fn next_event(&self) -> Time {
        let arrivals = self.wire.iter().map(|(at, _)| *at);
        let own = self.servers.iter().map(|server| server.due);
        arrivals
            .chain(own)
            .min()
            .unwrap_or(Time::NEVER)
            .max(self.now)
    }

    /// Advances the time to `now`, and handles all messages, timers and disk writes that are due.
    fn run(&mut self, now: Time, random: &mut Rng) {
        self.now = now;
        let arrived: Vec<Message> = self
            .wire
            .extract_if(.., |(at, _)| *at <= now)
            .map(|(_, message)| message)
            .collect();
        for message in arrived {
            self.step(message.to.0, random, |server, at| {
                server.raft.receive(at, message);
            });
        }
        for id in 1..SERVERS {
            if self.servers[id as usize - 1].due <= now {
                self.step(id, random, Survivor::wake);
            }
        }
    }

    /// Runs `section` on server `id`, like one critical section of a real node. Then counts the
    /// server's votes, starts its pending disk write, and sends its outgoing messages.
    fn step(
        &mut self,
        id: u64,
        random: &mut Rng,
        section: impl FnOnce(&mut Survivor, StepContext),
    ) {
        let Conditions {
            message,
            own_write,
            write,
            early_requests,
            ..
        } = self.conditions;
        let now = self.now;
        let mut at = || StepContext {
            now,
            random: random.u64(..),
        };
        let server = &mut self.servers[id as usize - 1];
        let before = server.raft.campaign_running();
        section(server, at());
        server.count_votes(&mut at);
        let mut leaves = now;
        if let Some(begun) = server.raft.take_write() {
            let votes_for_itself = matches!(server.raft.campaign_running(), Some((_, None)));
            let time = if votes_for_itself { own_write } else { write };
            server.writing = Some((now + time, begun.id));
            if votes_for_itself && !early_requests {
                leaves = now + time;
            }
        }
        server.due = server.next_event();
        let mut sent = server.raft.take_messages();
        sent.retain(|sent| sent.to != NodeId(SERVERS));
        self.wire
            .extend(sent.into_iter().map(|sent| (leaves + message, sent)));
        match server.raft.campaign_running() {
            Some((term, None)) if before != Some((term, None)) => {
                *self.candidates.entry(term).or_default() += 1;
            }
            _ => {}
        }
    }

    fn agree_on_a_leader(&self) -> bool {
        let leader = self.servers[0].raft.leader();
        let term = self.servers[0].raft.term();
        let follows =
            |server: &Survivor| (server.raft.leader(), server.raft.term()) == (leader, term);
        term > TERM && leader.is_some() && self.servers.iter().all(follows)
    }

    fn split_votes(&self) -> usize {
        let last = self.servers[0].raft.term();
        let lost = self.candidates.range(..last);
        lost.filter(|&(_, &candidates)| candidates > 1).count()
    }
}

impl Survivor {
    /// The time at which this server's next timer fires or its disk write completes.
    fn next_event(&self) -> Time {
        let timer = match &self.ballot {
            Some(_) => self.raft.next_check(),
            None => self.raft.election_deadline(),
        };
        let durable = self.writing.map(|(at, _)| at);
        timer
            .into_iter()
            .chain(durable)
            .min()
            .unwrap_or(Time::NEVER)
    }

    /// Handles this server's due events: completes its disk write, checks its running campaign, and
    /// starts a new campaign if the election timeout has expired.
    fn wake(&mut self, at: StepContext) {
        if let Some((_, write)) = self.writing.take_if(|(durable, _)| *durable <= at.now) {
            self.raft.written(write);
        }
        if let Some(ballot) = self.ballot.take() {
            self.ballot = self.raft.count_votes(at, ballot);
        }
        if self.ballot.is_none() && self.raft.election_deadline().is_some_and(|by| by <= at.now) {
            self.ballot = Some(self.raft.campaign(at));
        }
    }

    /// Advances the campaign if the votes so far have decided it. The loop runs at most twice: once
    /// for a pre-vote, and once for the real election that follows.
    fn count_votes(&mut self, at: &mut impl FnMut() -> StepContext) {
        while let Some(ballot) = self.ballot.take_if(|_| self.raft.standing().is_some()) {
            self.ballot = self.raft.count_votes(at(), ballot);
        }
    }
}
