//! What a race and a serial order must agree on.
//!
//! An outcome consists of the callers' results, the node's state in memory and on disk, and what
//! the node has told its peers. Some state is private, such as the index that a read waits for. To
//! reveal it, the node runs on after the race, and the outcome is recorded at several *stages*.
//!
//! The comparison omits what a harmless extra critical section can change:
//!
//! | omitted | reason |
//! |---|---|
//! | messages that only the serial order sends | the network may lose them anyway |
//! | the order and batching of messages | likewise, no peer can rely on them |
//! | ReadIndex requests, and refusals that cause a retry | they promise nothing |
//! | a leader's next indexes and windows | they only affect retransmission |
//! | the numbers of heartbeat rounds | the results of reads show their effect |
//! | random timeouts and the IDs of pre-votes | each critical section may draw a random number |
//! | metrics, log output and the timers that detect hangs | they depend on the timing of threads |
//! | all state of a stopped node | like a crash, a stop may cut an input short |
//!
//! If the inputs were interrupted only at their I/O, the messages, the read indexes and all
//! intermediate states are omitted too, because they rightly depend on the speed of the disk.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::mem::take;

use biglock::raft::{AppendResult, Body, Log, Raft, Refusal, StepContext, VoteResult};
use biglock::{HardState, Members, NodeId, Payload, Snapshot, Term, Time};

use super::calls::Call;
use super::inputs::{Input, SHORT, TIMEOUT};
use super::messages::{Mail, describe};
use super::peers::{RIVAL, addressed};
use super::schedule::{Interruption, Timer};
use super::subject::{Look, Subject};

/// The number of further entries that a follower's leader commits, one at a time, after the race.
/// That is enough to reach every read index.
const FURTHER_COMMITS: usize = 4;

const STAGES_BEFORE_HEARTBEAT: usize = 2;

#[derive(Default)]
pub(super) struct Outcome {
    stages: Vec<Stage>,
}

/// What was true at one point after the race.
#[derive(Default)]
struct Stage {
    /// Begins a sentence about this stage.
    when: &'static str,
    /// Pairs such as ("the role", "leader").
    facts: Vec<(Cow<'static, str>, String)>,
    /// What the node has told its peers so far. A statement such as "acknowledged entries" has a
    /// limit, and implies the same statement with any lower limit.
    statements: BTreeMap<String, Option<u64>>,
}

impl Outcome {
    /// Runs the node on after its two inputs, on a fixed schedule, and records what it does.
    pub(super) fn of(subject: &Subject, interruption: Interruption) -> Outcome {
        let mut outcome = Outcome::default();
        let give = |inputs: &[Input]| inputs.iter().for_each(|input| _ = subject.give(input));
        if interruption == Interruption::AtIo {
            give(&[Input::Settle]);
            let stage = outcome.stage("once the cluster is idle, ");
            stage.results(subject, false).state(subject);
            return outcome;
        }
        subject.poll(|_| true);
        let stage = outcome.stage("");
        stage.results(subject, true).state(subject);
        stage.progress(subject).messages(subject);

        give(&[Input::Drain]);
        let delayed = take(&mut subject.locals().delayed);
        for request in delayed {
            subject.reply_to(&request);
            give(&[Input::Drain]);
        }
        let stage = outcome.stage("after the replies to earlier requests, ");
        stage.results(subject, true).state(subject);
        stage.messages(subject);

        give(&[Input::Settle]);
        // Whether an election timeout passes during a short wait could depend on a random number.
        subject.locals().reserved.push("election");
        give(&[Input::Wait(SHORT), Input::Settle]);
        for _ in 0..FURTHER_COMMITS {
            give(&[Input::Send(Mail::CommitNext), Input::Settle]);
        }
        subject.locals().reserved.clear();
        let stage = outcome.stage("after the next heartbeat, ");
        stage
            .results(subject, true)
            .state(subject)
            .progress(subject)
            .messages(subject);

        give(&[Input::Wait(20 * TIMEOUT), Input::Drain]);
        outcome.stage("after all timeouts, ").results(subject, true);
        outcome
    }

    fn stage(&mut self, when: &'static str) -> &mut Stage {
        self.stages.push(Stage {
            when,
            ..Stage::default()
        });
        self.stages.last_mut().expect("it was just added")
    }

    /// Whether this outcome of a serial order accounts for the outcome of `race`.
    pub(super) fn explains(&self, race: &Outcome) -> bool {
        let mut stages = race.stages.iter().zip(&self.stages);
        stages.all(|(race, serial)| race.facts == serial.facts && race.surplus(serial).is_empty())
    }

    /// A weaker test than `explains`: whether each single fact of this race's outcome also occurs
    /// in one of the `serial` outcomes. Until the next heartbeat, it may occur there at any stage.
    pub(super) fn is_mixture_of(&self, serial: &[&Outcome]) -> bool {
        self.stages.iter().enumerate().all(|(position, race)| {
            let is_early = position < STAGES_BEFORE_HEARTBEAT;
            let first = if is_early { 0 } else { position };
            let others = || serial.iter().flat_map(|outcome| &outcome.stages[first..]);
            let mut statements = race.statements.iter().filter(|_| is_early);
            let mut facts = race.facts.iter();
            facts.all(|(topic, value)| others().any(|other| other.value(topic) == value))
                && statements.all(|(text, limit)| others().any(|other| other.implies(text, *limit)))
        })
    }

    /// How this outcome of a race differs from `serial`, in words. Each topic appears only once.
    pub(super) fn differences(&self, serial: &Outcome) -> Vec<String> {
        let (mut topics, mut all) = (Vec::new(), Vec::new());
        for (race, serial) in self.stages.iter().zip(&serial.stages) {
            let mut when = race.when;
            let mut add = |topic: &str, difference: String| {
                if !topics.iter().any(|known| known == topic) {
                    topics.push(topic.to_string());
                    all.push(format!("{}{difference}", take(&mut when)));
                }
            };
            for (topic, _) in race.facts.iter().chain(&serial.facts) {
                let (found, expected) = (race.value(topic), serial.value(topic));
                if found != expected {
                    add(topic, format!("{topic} is {found} instead of {expected}"));
                }
            }
            for statement in race.surplus(serial) {
                add(&statement, format!("the node has also {statement}"));
            }
        }
        all
    }
}

impl Stage {
    fn add(&mut self, topic: impl Into<Cow<'static, str>>, value: impl Display) {
        self.facts.push((topic.into(), value.to_string()));
    }

    fn value(&self, topic: &str) -> &str {
        let fact = self.facts.iter().find(|(other, _)| other == topic);
        fact.map_or("none", |(_, value)| value)
    }

    fn implies(&self, statement: &str, limit: Option<u64>) -> bool {
        self.statements.get(statement) >= Some(&limit)
    }

    /// The statements to peers that `serial` does not imply.
    fn surplus(&self, serial: &Stage) -> Vec<String> {
        let is_new = |&(text, &limit): &(&String, _)| !serial.implies(text, limit);
        let in_words = |(text, limit): (&String, &Option<u64>)| match limit {
            Some(limit) => format!("{text} up to {limit}"),
            None => text.clone(),
        };
        Vec::from_iter(self.statements.iter().filter(is_new).map(in_words))
    }

    /// Adds what each caller has received. A read's index shows in how far the node had applied its
    /// log when the read returned.
    fn results(&mut self, subject: &Subject, with_read_index: bool) -> &mut Stage {
        let locals = subject.locals();
        let mut callers = Vec::from_iter(&locals.callers);
        callers.sort_by_key(|caller| caller.side);
        for (number, caller) in (1..).zip(callers) {
            let result = match &caller.result {
                None => "pending".into(),
                Some(Err(why)) => format!("the error \"{why}\""),
                Some(Ok(_)) if with_read_index && caller.call == Call::Read => {
                    format!("the state at entry {}", caller.applied)
                }
                Some(Ok(value)) => value.clone(),
            };
            let purpose = caller.call.purpose();
            self.add(format!("the result of call {number} ({purpose})"), result);
        }
        self
    }

    fn state(&mut self, subject: &Subject) -> &mut Stage {
        let timer = subject.schedule.record().timer;
        subject.look(|node| {
            self.add("the reason for stopping", or_none(node.stopped));
            if node.stopped.is_none() {
                self.election(node, timer);
                self.data(subject, node.raft);
            }
        });
        self
    }

    fn election(&mut self, Look { raft, now, .. }: Look<'_>, timer: Timer) {
        self.add("the role", raft.role().kind());
        self.add("the term", raft.term().0);
        self.add("the vote", or_none(raft.hard_state().voted_for));
        self.add("the leader", or_none(raft.leader()));
        if let Some(tally) = raft.role().tally() {
            self.add("the set of grants", list(&tally.granted));
            self.add("the set of refusals", list(tally.refused.keys()));
        }
        self.add("the transfer's target", or_none(raft.transferring_to()));
        let timer = match raft.election_deadline().map(|_| timer) {
            None | Some(Timer::Unset) => "off".into(),
            Some(Timer::Restarted(at)) => format!("running since {}", millis(at)),
            Some(Timer::Shortened(to)) => format!("set to end at {}", millis(to)),
        };
        self.add("the election timer", timer);
        let verdict = if raft.leader_has_ended() {
            "crashed"
        } else {
            "running"
        };
        self.add("the failure detector's verdict", verdict);

        // The remaining facts are private, so see how a copy of the protocol behaves.
        let (mut copy, at) = (raft.clone(), StepContext { now, random: 0 });
        if raft.role().leading().is_some() {
            let is_served = copy.read(at).is_ok() && !copy.take_reads().is_empty();
            return self.add("the lease", if is_served { "valid" } else { "void" });
        }
        let (last, handed_over) = (raft.log().last(), false);
        let request = Body::RequestVote { last, handed_over };
        copy.receive(
            at,
            addressed(raft.into(), RIVAL, Term(raft.term().0 + 1), request),
        );
        let protection = if copy.term() == raft.term() {
            "on"
        } else {
            "off"
        };
        self.add("the leader's protection from candidates", protection);
    }

    fn data(&mut self, subject: &Subject, raft: &Raft) {
        let record = subject.fakes.record();
        let snapshot = |snapshot: &Snapshot| {
            let file = subject.fakes.files.data(snapshot.last);
            let data = file.as_ref().unwrap_or(&snapshot.data);
            let sum: u32 = data.iter().map(|&byte| u32::from(byte)).sum();
            let (index, members) = (snapshot.last.index, members(&snapshot.members));
            format!("up to entry {index} (members {members}, checksum {sum})")
        };
        self.add("the member list", members(raft.members()));
        self.add("the log", entries(raft.log(), raft.applied()));
        self.add("the last entry's timestamp", millis(raft.log().last_time()));
        self.add("the commit index", raft.commit());
        self.add("the applied index", raft.applied());
        self.add("the durable index", raft.durable_log());
        self.add("the list of applied commands", list(&record.applied));
        self.add("the snapshot", or_none(raft.snapshot().map(snapshot)));
        self.add("the snapshot's length", raft.snapshot_bytes());
        let received = raft.snapshot_received().map(|progress| progress.received);
        self.add("the length of the partial snapshot", or_none(received));
        let HardState { term, voted_for } = record.disk.hard_state;
        self.add("the term on disk", term.0);
        self.add("the vote on disk", or_none(voted_for));
        self.add("the log on disk", entries(&record.disk.log, 0));
        self.add("the snapshot index on disk", record.disk.log.before().index);
        let known = record.members.as_ref().map(members);
        self.add("the transport's member list", or_none(known));
        for id in raft.members().ids() {
            if let Some(follower) = raft.follower(id) {
                self.add(format!("the match index of {id}"), follower.matched);
            }
        }
    }

    /// Adds the leader's knowledge of its followers, on which check-quorum and leases depend.
    fn progress(&mut self, subject: &Subject) -> &mut Stage {
        subject.look(|Look { raft, .. }| {
            let follower = |id: NodeId| Some((id, raft.follower(id)?));
            for (id, follower) in raft.members().ids().filter_map(follower) {
                let (heard, sent) = (millis(follower.heard), millis(follower.beat.sent_at()));
                let contact = format!("a reply at {heard} to a request of {sent}");
                self.add(format!("the last contact with {id}"), contact);
            }
        });
        self
    }

    fn messages(&mut self, subject: &Subject) {
        for message in &subject.fakes.record().sent {
            let (to, term) = (message.to, message.term);
            let mut state = |what: &str, limit: Option<u64>| {
                let known = self.statements.entry(format!("sent {to} {what}"));
                let known = known.or_default();
                *known = limit.max(*known);
            };
            match *message.body.inner() {
                Body::AppendEntries {
                    prev,
                    ref entries,
                    commit,
                    ..
                } => {
                    state(&format!("commits in {term}"), Some(commit));
                    for (index, entry) in (prev.index + 1..).zip(entries) {
                        let (what, of) = (payload(&entry.payload), entry.term);
                        state(&format!("entry {index} of {of} ({what}) in {term}"), None);
                    }
                }
                Body::AppendReply {
                    answer: AppendResult::Matched(index),
                    ..
                } => {
                    state(&format!("acknowledgements in {term}"), Some(index));
                }
                // These promise nothing, and at most cause a retry.
                Body::PreVoteReply {
                    answer: VoteResult::Refused(Refusal::LeaderAlive),
                    ..
                }
                | Body::ReadIndex { .. }
                | Body::ReadIndexReply { index: None, .. } => {}
                _ => state(&describe(message), None),
            }
        }
    }
}

fn millis(time: Time) -> String {
    format!("{} ms", time.since(Time::ZERO).as_millis())
}

fn members(members: &Members) -> String {
    let mut text = members.to_string();
    for (id, member) in members.iter().filter(|(_, it)| !it.address.is_empty()) {
        _ = write!(text, " with {id} at {}", member.address);
    }
    text
}

/// Describes the entries after the index `after`.
fn entries(log: &Log, after: u64) -> String {
    let entries = log.iter().filter(|(index, _)| *index > after);
    list(entries.map(|(index, it)| format!("{index}: {} of {}", payload(&it.payload), it.term)))
}

fn payload(payload: &Payload) -> Cow<'_, str> {
    match payload {
        Payload::Noop => "no-op".into(),
        Payload::Command(command) => String::from_utf8_lossy(command),
        Payload::Session(_) => "session".into(),
        Payload::Members(list) => format!("members {}", members(list)).into(),
        Payload::StateVersion(version) => format!("version {}", version.0).into(),
        Payload::Registry(it) => format!("registry {}", list(it.folders.keys())).into(),
    }
}

pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut text = String::from("[");
    for (position, item) in items.into_iter().enumerate() {
        _ = write!(text, "{}{item}", if position == 0 { "" } else { ", " });
    }
    text + "]"
}

pub(super) fn or_none(value: Option<impl Display>) -> String {
    value.map_or_else(|| "none".into(), |value| value.to_string())
}
