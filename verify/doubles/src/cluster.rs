//! A small cluster of [`Raft`] values in virtual time, without threads, locks or sockets. The test
//! controls every message.

#![allow(
    missing_docs,
    reason = "the names of accessors and constructors suffice"
)]

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::raft::{
    AppendResult, Ballot, Body, Entry, HeartbeatRound, Log, Members, Payload, Position,
    ProcessCheck, Raft, ReadAnswer, ReadId, RoleKind, Settings, Snapshot, StepContext, VoteResult,
    Write,
};
use biglock::{Bytes, HardState, Message, NodeId, Stored, Term, Time};

/// The timeouts of the tests: elections after 100 to 200 ms, heartbeats every 20 ms.
pub const MIN: Duration = Duration::from_millis(100);
pub const MAX: Duration = Duration::from_millis(200);
pub const HEARTBEAT: Duration = Duration::from_millis(20);

/// One server: the protocol, its disk, and the state that its threads would keep between two
/// critical sections.
pub struct Server {
    pub raft: Raft,
    /// The state that survives a crash.
    pub disk: Stored,
    /// The write in progress.
    pub writing: Option<Write>,
    /// The campaign in progress.
    pub ballot: Option<Ballot>,
    /// The failure detector's pending probe, which asks whether the leader's process has exited.
    pub asked: Option<ProcessCheck>,
    random: fastrand::Rng,
}

impl Server {
    pub fn new(settings: Settings, now: Time, disk: Stored) -> Server {
        let seed = settings.id.0;
        Server::with_seed(settings, now, disk, seed)
    }

    /// Creates a server with the given random seed. Use a new seed for each restart, so that the
    /// server does not repeat its earlier random choices.
    pub fn with_seed(settings: Settings, now: Time, disk: Stored, seed: u64) -> Server {
        let mut random = fastrand::Rng::with_seed(seed);
        let at = StepContext {
            now,
            random: random.u64(..),
        };
        Server {
            raft: Raft::new(at, settings, disk.clone()),
            disk,
            writing: None,
            ballot: None,
            asked: None,
            random,
        }
    }

    /// Returns the context for one protocol step: the time `now` and a new random number.
    pub fn at(&mut self, now: Time) -> StepContext {
        StepContext {
            now,
            random: self.random.u64(..),
        }
    }

    pub fn receive(&mut self, now: Time, message: Message) {
        let at = self.at(now);
        self.raft.receive(at, message);
    }

    /// Starts a campaign, regardless of the deadline. The server must not be the leader.
    pub fn campaign(&mut self, now: Time) {
        let at = self.at(now);
        self.ballot = Some(self.raft.campaign(at));
    }

    /// Does the work of the election thread when it wakes.
    pub fn count_votes(&mut self, now: Time) {
        let at = self.at(now);
        if let Some(ballot) = self.ballot.take() {
            self.ballot = self.raft.count_votes(at, ballot);
        }
    }

    pub fn heartbeat(&mut self, now: Time) {
        let at = self.at(now);
        self.raft.heartbeat(at);
    }

    /// Starts a write if one is pending and the disk is idle.
    pub fn begin_write(&mut self) {
        if self.writing.is_none() {
            self.writing = self.raft.take_write();
        }
    }

    /// Finishes the write in progress.
    pub fn finish_write(&mut self) {
        if let Some(write) = self.writing.take() {
            self.disk.apply(write.batch);
            self.raft.written(write.id);
        }
    }

    /// Writes everything immediately.
    pub fn sync(&mut self) {
        while !self.raft.is_durable() {
            self.begin_write();
            self.finish_write();
        }
    }

    /// Applies all committed entries immediately.
    pub fn apply(&mut self) {
        self.raft.set_applied(self.raft.commit());
    }
}

/// Servers 1 to n and the network between them. Disk writes complete instantly unless the disk is
/// [stuck](Cluster::stuck). Time passes only when a test advances it. A message stays in `wire`
/// until it is delivered or dropped.
pub struct Cluster {
    pub now: Time,
    /// The messages in transit, in the order in which they were sent.
    pub wire: Vec<Message>,
    /// All messages ever sent.
    pub sent: Vec<Message>,
    /// The server whose disk writes nothing until it is released.
    pub stuck: Option<u64>,
    /// The server whose state machine applies nothing.
    pub lagging: Option<u64>,
    /// The isolated servers: [`run`](Cluster::run) drops all messages from and to them.
    pub cut: Vec<u64>,
    /// If true, every failure detector probe reports the leader as dead, even if it is running.
    pub wrong_answers: bool,
    /// The number of failure detector probes that the servers have made.
    pub questions: usize,
    /// The number of restarts.
    lives: u64,
    servers: BTreeMap<u64, Server>,
}

impl Cluster {
    /// `n` servers as in the paper: without pre-vote and check-quorum.
    pub fn of(n: u64) -> Cluster {
        Cluster::with(n, |_| {})
    }

    /// Like [`of`](Cluster::of), with other settings.
    pub fn with(n: u64, change: impl Fn(&mut Settings)) -> Cluster {
        Cluster::with_logs(n, change, |_| Vec::new())
    }

    /// Like [`with`](Cluster::with), but `terms(id)` gives the terms of the entries in each
    /// server's initial log. Every server starts in the latest term of its log.
    pub fn with_logs(
        n: u64,
        change: impl Fn(&mut Settings),
        terms: impl Fn(u64) -> Vec<u64>,
    ) -> Cluster {
        let start = |id| {
            let mut settings = settings(id, n);
            change(&mut settings);
            (id, Server::new(settings, Time::ZERO, stored(&terms(id))))
        };
        Cluster::from_parts(Time::ZERO, Vec::new(), (1..=n).map(start).collect())
    }

    /// A cluster of servers with an existing state.
    pub fn from_parts(now: Time, wire: Vec<Message>, servers: BTreeMap<u64, Server>) -> Cluster {
        Cluster {
            now,
            wire,
            sent: Vec::new(),
            stuck: None,
            lagging: None,
            cut: Vec::new(),
            wrong_answers: false,
            questions: 0,
            lives: 0,
            servers,
        }
    }

    pub fn raft(&self, id: u64) -> &Raft {
        &self.servers[&id].raft
    }

    pub fn disk(&self, id: u64) -> HardState {
        self.servers[&id].disk.hard_state
    }

    /// The complete content of this server's disk.
    pub fn stored(&self, id: u64) -> &Stored {
        &self.servers[&id].disk
    }

    /// The terms of the entries in this server's log, without those that a snapshot has replaced.
    pub fn log(&self, id: u64) -> Vec<u64> {
        let entries = self.raft(id).log().iter();
        entries.map(|(_, entry)| entry.term.0).collect()
    }

    pub fn commit(&self, id: u64) -> u64 {
        self.raft(id).commit()
    }

    /// The index of the last entry in this server's log.
    pub fn end(&self, id: u64) -> u64 {
        self.raft(id).log().last().index
    }

    pub fn term(&self, id: u64) -> u64 {
        self.raft(id).term().0
    }

    pub fn role(&self, id: u64) -> RoleKind {
        self.raft(id).role().kind()
    }

    pub fn vote(&self, id: u64) -> Option<u64> {
        self.raft(id).hard_state().voted_for.map(|id| id.0)
    }

    pub fn leader(&self, id: u64) -> Option<u64> {
        self.raft(id).leader().map(|id| id.0)
    }

    pub fn ids(&self) -> Vec<u64> {
        self.servers.keys().copied().collect()
    }

    pub fn leaders(&self) -> Vec<u64> {
        let leads = |id: &u64| self.role(*id) == RoleKind::Leader;
        self.ids().into_iter().filter(leads).collect()
    }

    /// When this server starts a campaign.
    pub fn deadline(&self, id: u64) -> Time {
        self.raft(id).election_deadline().unwrap_or(Time::NEVER)
    }

    /// Advances the time without running any server.
    pub fn pass(&mut self, by: Duration) {
        self.now = self.now + by;
    }

    /// Advances the time to this server's election timeout, and starts its campaign.
    pub fn time_out(&mut self, id: u64) {
        self.now = self.now.max(self.deadline(id));
        self.step(id, Server::campaign);
    }

    /// Advances the time until this leader's next heartbeat is due, and sends the heartbeat.
    pub fn heartbeat(&mut self, id: u64) {
        let due = self.raft(id).heartbeat_due();
        self.now = self.now.max(due.expect("it leads"));
        self.step(id, Server::heartbeat);
    }

    /// Counts the votes of this candidate again.
    pub fn recount_votes(&mut self, id: u64) {
        self.step(id, Server::count_votes);
    }

    /// Unblocks the stuck disk of server `id`, and completes its pending writes.
    pub fn release(&mut self, id: u64) {
        self.stuck = None;
        self.step(id, |_, _| {});
    }

    /// Crashes this server and restarts it from its disk. Its messages stay on the wire.
    pub fn restart(&mut self, id: u64) {
        let disk = self.servers[&id].disk.clone();
        self.restart_with(id, disk);
    }

    /// Crashes this server and restarts it from another disk.
    pub fn restart_with(&mut self, id: u64, disk: Stored) {
        let settings = self.servers[&id].raft.settings().clone();
        self.lives += 1;
        let new = Server::with_seed(settings, self.now, disk, 1000 * self.lives + id);
        self.servers.insert(id, new);
    }

    /// Delivers this message.
    pub fn arrive(&mut self, message: Message) {
        self.step(message.to.0, |server, now| server.receive(now, message));
    }

    /// Delivers a copy of this message. The original stays on the wire.
    pub fn arrive_and_stay(&mut self, message: Message) {
        self.wire.push(message.clone());
        self.arrive(message);
    }

    /// Delivers a message to server `to`, and returns the messages that it sends in response.
    pub fn inject(&mut self, to: u64, from: u64, term: u64, body: Body) -> Vec<Message> {
        let message = message(from, to, term, body);
        let before = self.sent.len();
        self.step(to, |server, now| server.receive(now, message));
        self.sent[before..].to_vec()
    }

    /// Delivers the oldest message from `from` to `to`.
    pub fn deliver(&mut self, from: u64, to: u64) {
        let between = |m: &Message| (m.from, m.to) == (NodeId(from), NodeId(to));
        let at = self.wire.iter().position(between);
        let message = self.wire.remove(at.expect("a message is on the wire"));
        self.step(to, |server, now| server.receive(now, message));
    }

    /// Delivers all messages, including those sent in response, until the wire is empty.
    pub fn deliver_all(&mut self) {
        self.deliver_without(&[]);
    }

    /// Delivers only vote requests and their replies, and asserts that `candidate` wins. The other
    /// servers do not yet learn that it is the leader.
    pub fn deliver_votes(&mut self, candidate: u64) {
        let vote =
            |m: &Message| matches!(m.body, Body::RequestVote { .. } | Body::VoteReply { .. });
        while let Some(at) = self.wire.iter().position(vote) {
            let message = self.wire.remove(at);
            self.step(message.to.0, |server, now| server.receive(now, message));
        }
        assert_eq!(self.role(candidate), RoleKind::Leader);
    }

    /// Finishes the current write of a stuck disk, and starts the next one.
    pub fn finish_one_write(&mut self, id: u64) {
        self.step(id, |server, _| server.finish_write());
    }

    /// Drops the messages in transit for which `fits` returns true.
    pub fn lose(&mut self, fits: impl Fn(&Message) -> bool) {
        self.wire.retain(|message| !fits(message));
    }

    /// Delivers all messages, but drops those from or to the servers in `cut`.
    pub fn deliver_without(&mut self, cut: &[u64]) {
        while !self.wire.is_empty() {
            let message = self.wire.remove(0);
            if !cut.contains(&message.from.0) && !cut.contains(&message.to.0) {
                self.step(message.to.0, |server, now| server.receive(now, message));
            }
        }
    }

    /// Runs one critical section on this server.
    pub fn with_raft<R>(
        &mut self,
        id: u64,
        section: impl FnOnce(&mut Raft, StepContext) -> R,
    ) -> R {
        let mut result = None;
        self.step(id, |server, now| {
            let at = server.at(now);
            result = Some(section(&mut server.raft, at));
        });
        result.expect("it ran")
    }

    /// Proposes a command on this leader.
    pub fn propose(&mut self, id: u64, bytes: &[u8]) -> Position {
        let payload = command(bytes);
        self.with_raft(id, |raft, at| raft.propose(at, payload))
            .expect("it leads")
    }

    /// Takes a snapshot of `length` bytes of everything that this server has applied. Returns the
    /// position of the last entry that it covers.
    pub fn snapshot(&mut self, id: u64, length: usize) -> Position {
        self.with_raft(id, |raft, _| {
            let (last, time, members) = raft.snapshot_head(raft.applied()).expect("it is here");
            let data = (0..length).map(|i| i as u8).collect::<Vec<u8>>().into();
            raft.compact(Snapshot {
                last,
                time,
                members,
                data,
            });
            last
        })
    }

    /// Starts a read on this server.
    pub fn read(&mut self, id: u64) -> ReadId {
        self.with_raft(id, |raft, at| raft.read(at))
            .expect("there is room")
    }

    /// The reads on this server that were completed since the last call.
    pub fn served(&mut self, id: u64) -> Vec<ReadAnswer> {
        self.with_raft(id, |raft, _| raft.take_reads())
    }

    /// The messages in transit from `from` to `to`.
    pub fn between(&self, from: u64, to: u64) -> Vec<Message> {
        let fits = |m: &&Message| (m.from.0, m.to.0) == (from, to);
        self.wire.iter().filter(fits).cloned().collect()
    }

    /// Makes this server the leader. All servers take part.
    pub fn elect(&mut self, id: u64) {
        self.time_out(id);
        self.deliver_all();
        assert_eq!(self.role(id), RoleKind::Leader, "server {id} is elected");
    }

    /// Fires timers and delivers messages in chronological order until `end`. Each message takes
    /// `delay` to arrive. The servers in `down` do nothing.
    pub fn run(&mut self, delay: Duration, end: Time, down: &[u64]) {
        let mut wire: Vec<(Time, Message)> = Vec::new();
        let (mut moved, mut still) = (self.now, 0);
        loop {
            still = if moved < self.now { 0 } else { still + 1 };
            moved = self.now;
            assert!(still < 10_000, "the time stands still at {:?}", self.now);
            let cut = self.cut.clone();
            self.lose(|m| cut.contains(&m.from.0) || cut.contains(&m.to.0));
            let sent = std::mem::take(&mut self.wire);
            wire.extend(sent.into_iter().map(|message| (self.now + delay, message)));
            let up = |id: &u64| !down.contains(id);
            let next = wire.iter().map(|(at, _)| *at).min().unwrap_or(Time::NEVER);
            let timer = |id: u64| self.servers[&id].timer();
            let timers = self.ids().into_iter().filter(up).map(timer);
            let next = timers.min().unwrap_or(Time::NEVER).min(next).max(self.now);
            if next > end {
                self.wire = wire.into_iter().map(|(_, message)| message).collect();
                self.now = end;
                return;
            }
            self.now = next;
            let (due, later) = wire.into_iter().partition(|(at, _)| *at <= next);
            wire = later;
            for (_, message) in due {
                if up(&message.to.0) {
                    self.step(message.to.0, |server, now| server.receive(now, message));
                }
            }
            for id in self.ids().into_iter().filter(up) {
                if self.servers[&id].timer() <= next {
                    self.step(id, Server::timer_fires);
                    self.answer_check(id, down);
                }
            }
        }
    }

    /// Answers this server's pending failure detector probe, as a transport would. The leader is
    /// reported dead if it is in `down`, or if `wrong_answers` is set.
    fn answer_check(&mut self, id: u64, down: &[u64]) {
        let server = self.servers.get_mut(&id).expect("the server exists");
        let Some(check) = server.asked.take() else {
            return;
        };
        self.questions += 1;
        if self.wrong_answers || down.contains(&check.node.0) {
            self.process_ended(id, check);
        }
    }

    /// Tells server `id` that the probed process has exited. Returns whether the server now
    /// considers its leader dead.
    pub fn process_ended(&mut self, id: u64, check: ProcessCheck) -> bool {
        self.with_raft(id, |raft, at| raft.process_ended(at, check))
    }

    /// Runs `section` as one critical section on server `id`. Then does the work of the server's
    /// threads: writes to disk, applies entries, sends messages, and counts the votes of a decided
    /// election.
    fn step(&mut self, id: u64, section: impl FnOnce(&mut Server, Time)) {
        let server = self.servers.get_mut(&id).expect("the server exists");
        let before = server.raft.before();
        section(server, self.now);
        // Counting votes can produce more writes and messages, which need another pass. That
        // happens at most twice: once for the pre-vote and once for the election.
        for _ in 0..3 {
            let checked = server.raft.check_transition(&before);
            checked
                .and(server.raft.check_invariants())
                .expect("the invariants hold");
            if self.stuck == Some(id) {
                server.begin_write();
            } else {
                server.finish_write();
                server.sync();
            }
            if self.lagging != Some(id) {
                server.apply();
            }
            let messages = server.raft.take_messages();
            self.sent.extend(messages.iter().cloned());
            self.wire.extend(messages);
            if server.ballot.is_none() || server.raft.standing().is_none() {
                return;
            }
            server.count_votes(self.now);
        }
        panic!("server {id} counts votes for ever");
    }
}

impl Server {
    /// The next time at which this server acts without receiving a message.
    pub fn timer(&self) -> Time {
        let election = match &self.ballot {
            Some(ballot) if self.raft.verdict(ballot, Time::ZERO).is_none() => {
                self.raft.next_check().unwrap_or(Time::NEVER)
            }
            _ => self.raft.election_deadline().unwrap_or(Time::NEVER),
        };
        let own = [
            self.raft.heartbeat_due(),
            self.raft.retry_due(),
            self.raft.process_check_due(),
        ];
        own.into_iter().flatten().fold(election, Time::min)
    }

    pub fn timer_fires(&mut self, now: Time) {
        if self.raft.heartbeat_due().is_some_and(|due| due <= now) {
            return self.heartbeat(now);
        }
        if self.raft.retry_due().is_some_and(|due| due <= now) {
            let at = self.at(now);
            return self.raft.retry(at);
        }
        if self.raft.process_check_due().is_some_and(|due| due <= now) {
            // Do not draw a random number here, so that enabling the failure detector does not
            // change the server's later random choices.
            self.asked = self.raft.check_process(StepContext { now, random: 0 });
            return;
        }
        self.count_votes(now);
        if self.ballot.is_none() && self.raft.election_deadline().is_some_and(|by| by <= now) {
            self.campaign(now);
        }
    }
}

pub fn settings(id: u64, n: u64) -> Settings {
    let mut settings = Settings::new(NodeId(id), Members::voting((1..=n).map(NodeId)));
    settings.election_timeout_min = MIN;
    settings.election_timeout_max = MAX;
    settings.heartbeat = HEARTBEAT;
    settings.pre_vote = false;
    settings.check_quorum = false;
    settings
}

/// Enables pre-vote and check-quorum, which protect a leader from disruption.
pub fn protected(settings: &mut Settings) {
    settings.pre_vote = true;
    settings.check_quorum = true;
}

/// Entries with these terms.
pub fn entries(terms: &[u64]) -> Vec<Entry> {
    let entry = |&term: &u64| Entry {
        term: Term(term),
        time: Time::ZERO,
        payload: command(b""),
    };
    terms.iter().map(entry).collect()
}

pub fn command(bytes: &[u8]) -> Payload {
    Payload::Command(Bytes::copy_from_slice(bytes))
}

/// A log whose entries have these terms.
pub fn log(terms: &[u64]) -> Log {
    entries(terms).into_iter().collect()
}

/// Disk contents with one log entry for each of `terms`. The current term is that of the last
/// entry.
pub fn stored(terms: &[u64]) -> Stored {
    let disk = HardState {
        term: log(terms).last().term,
        voted_for: None,
    };
    Stored::new(disk).with_entries(entries(terms))
}

/// The position of the last entry in a log of these terms.
pub fn last(terms: &[u64]) -> Position {
    log(terms).last()
}

pub fn message(from: u64, to: u64, term: u64, body: Body) -> Message {
    Message {
        from: NodeId(from),
        to: NodeId(to),
        term: Term(term),
        body,
    }
}

/// RequestVote from a candidate with an empty log.
pub fn request_vote() -> Body {
    request_vote_with(Position::default())
}

/// RequestVote from a candidate whose log ends at `last`.
pub fn request_vote_with(last: Position) -> Body {
    Body::RequestVote {
        last,
        handed_over: false,
    }
}

/// AppendEntries from a leader with an empty log.
pub fn heartbeat() -> Body {
    append(&[], &[], 0)
}

/// An AppendEntries request. `new` lists the terms of its entries, and `prev` lists the terms of
/// all earlier entries in the leader's log.
pub fn append(prev: &[u64], new: &[u64], commit: u64) -> Body {
    Body::AppendEntries {
        prev: last(prev),
        entries: entries(new).into(),
        commit,
        beat: HeartbeatRound::default(),
    }
}

pub fn appended(answer: AppendResult) -> Body {
    let beat = HeartbeatRound::default();
    Body::AppendReply { beat, answer }
}

/// The reply of a follower whose log matches the leader's up to `index`.
pub fn matched(index: u64) -> Body {
    appended(AppendResult::Matched(index))
}

/// The reply to a leader whose term is over.
pub fn stale() -> Body {
    appended(AppendResult::Stale)
}

pub fn pre_vote(attempt: u64) -> Body {
    Body::PreVote {
        attempt,
        last: Position::default(),
    }
}

pub fn granted() -> Body {
    Body::VoteReply {
        answer: VoteResult::Granted,
    }
}

/// Whether this reply grants a vote or a pre-vote.
pub fn grants(body: &Body) -> bool {
    matches!(
        body,
        Body::VoteReply {
            answer: VoteResult::Granted
        } | Body::PreVoteReply {
            answer: VoteResult::Granted,
            ..
        }
    )
}

/// The fields of an AppendEntries: the index and term of the previous entry, the terms of its
/// entries, and the leader's commit index.
pub fn as_append(message: &Message) -> Option<((u64, u64), Vec<u64>, u64)> {
    match &message.body {
        Body::AppendEntries {
            prev,
            entries,
            commit,
            ..
        } => {
            let terms = entries.iter().map(|entry| entry.term.0).collect();
            Some(((prev.index, prev.term.0), terms, *commit))
        }
        _ => None,
    }
}

/// Like [`as_append`]. Panics if the message is not an AppendEntries.
pub fn append_of(message: &Message) -> ((u64, u64), Vec<u64>, u64) {
    as_append(message).unwrap_or_else(|| panic!("{message} is no AppendEntries"))
}
