//! A cluster under a random schedule. The specification judges its steps and messages. The states
//! and the reads are checked here.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::node::{Applied, Applier, ApplyResult, Job, RestoreError, StateMachine};
use biglock::raft::{Body, Change, Members, Settings, VoteResult};
use biglock::{Message, NodeId, Outside, Position, Stored, Time};
use biglock_verify::spec::{Action, Cluster, Reference, Watched, is_on_disk};
use bytes::Bytes;

use crate::common::{Server, command, settings};

/// Servers, each with its own clock and state machine, and the network between them.
pub struct World {
    pub servers: BTreeMap<u64, Server>,
    pub clocks: BTreeMap<u64, Time>,
    pub wire: Vec<Message>,
    pub happened: Happened,
    /// The state machine of each server.
    states: BTreeMap<u64, State>,
    /// The servers that are disconnected for a while.
    cut: Option<u64>,
    spec: Cluster,
    watched: BTreeMap<u64, Watched>,
    seen: Seen,
    /// Whether the members change.
    changes: bool,
}

/// The state of a server after the entry at `index`.
struct State {
    index: u64,
    served: Applier<Sum>,
}

/// A hash of all commands in order.
#[derive(Default)]
struct Sum(u64);

/// The observer's record of the states and the reads.
#[derive(Default)]
struct Seen {
    /// The highest commit index of any server.
    committed: u64,
    /// What is committed, and the snapshots that follow from it.
    reference: Reference,
    /// The end of the latest snapshot of each server.
    snapshots: BTreeMap<u64, Position>,
    /// The state after each entry.
    states: BTreeMap<u64, u64>,
    /// The pending reads, with the highest commit index of any server when they began.
    reads: BTreeMap<(u64, u64), u64>,
}

/// The situations that the schedules reached. A property that holds because nothing happens proves
/// nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Happened {
    pub elections: u64,
    pub crashes: u64,
    pub torn_writes: u64,
    pub refused_votes: u64,
    pub quorums_lost: u64,
    pub committed: u64,
    pub truncated: u64,
    pub snapshots: u64,
    pub installed: u64,
    pub changes: u64,
    pub transfers: u64,
    pub handed_over: u64,
    pub reads: u64,
}

impl Happened {
    pub fn add(&mut self, other: &Happened) {
        self.elections += other.elections;
        self.crashes += other.crashes;
        self.torn_writes += other.torn_writes;
        self.refused_votes += other.refused_votes;
        self.quorums_lost += other.quorums_lost;
        self.committed += other.committed;
        self.truncated += other.truncated;
        self.snapshots += other.snapshots;
        self.installed += other.installed;
        self.changes += other.changes;
        self.transfers += other.transfers;
        self.handed_over += other.handed_over;
        self.reads += other.reads;
    }
}

impl World {
    /// A cluster of 1 to 5 voters. With `changes`, up to two more servers wait to be added.
    pub fn new(random: &mut fastrand::Rng, changes: bool) -> World {
        let n = random.u64(1..=5);
        let all = if changes { n + 2 } else { n };
        let (pre_vote, check_quorum) = (random.bool(), random.bool());
        let (window, keep) = (random.usize(1..4), random.u64(..4));
        let set = |id| {
            let mut settings = settings(id, n);
            if id > n {
                settings.members = Members::default();
            }
            settings.pre_vote = pre_vote;
            settings.check_quorum = check_quorum;
            settings.max_payload = 256;
            settings.max_in_flight = window;
            settings.keep_entries = keep;
            settings
        };
        let mut start = |id| {
            let (disk, seed) = (Stored::default(), random.u64(..));
            (id, Server::with_seed(set(id), Time::ZERO, disk, seed))
        };
        let mut world = World {
            servers: (1..=all).map(&mut start).collect(),
            clocks: (1..=all).map(|id| (id, Time::ZERO)).collect(),
            wire: Vec::new(),
            happened: Happened::default(),
            states: (1..=all).map(|id| (id, State::new())).collect(),
            cut: None,
            spec: Cluster::new(),
            watched: BTreeMap::new(),
            seen: Seen::default(),
            changes,
        };
        (1..=all).for_each(|id| world.judge(id));
        world
    }

    /// Runs one random event on a server or on the network.
    pub fn step(&mut self, random: &mut fastrand::Rng) {
        let id = random.u64(1..=self.servers.len() as u64);
        let now = self.clocks[&id];
        let server = self.servers.get_mut(&id).expect("it exists");
        let leads = server.raft.heartbeat_due().is_some();
        match random.u32(..1000) {
            0..440 => self.arrive(random),
            440..470 => drop(take(&mut self.wire, random)),
            470..600 => self.within(id, |server, _| server.finish_write()),
            600..700 => self.within(id, |server, now| server.count_votes(now)),
            700..730 => {
                let by = Duration::from_micros(random.u64(..50_000));
                self.clocks.insert(id, now + by);
            }
            730..750 => {
                let Some(deadline) = server.raft.election_deadline() else {
                    return;
                };
                // Usually after the timeout has passed, sometimes at any time.
                if random.u32(..4) > 0 {
                    self.clocks.insert(id, now.max(deadline));
                }
                self.within(id, |server, now| server.campaign(now));
            }
            750..850 => {
                if let Some(due) = server.raft.heartbeat_due() {
                    self.clocks.insert(id, now.max(due));
                    self.within(id, |server, now| server.heartbeat(now));
                    let led = self.servers[&id].raft.heartbeat_due().is_some();
                    self.happened.quorums_lost += u64::from(!led);
                } else if let Some(due) = server.raft.retry_due() {
                    self.clocks.insert(id, now.max(due));
                    self.within(id, |server, now| {
                        let at = server.at(now);
                        server.raft.retry(at);
                    });
                }
            }
            850..900 if leads => {
                let payload = command(&random.u64(..).to_be_bytes());
                self.within(id, |server, now| {
                    let at = server.at(now);
                    let _ = server.raft.propose(at, payload);
                });
            }
            900..930 => self.apply(id, random.u64(1..5)),
            930..945 => self.snapshot(id),
            945..955 if leads && self.changes => self.change_members(id, random),
            955..960 if leads => {
                let to = NodeId(random.u64(1..=self.servers.len() as u64));
                let mut began = false;
                self.within(id, |server, now| {
                    let at = server.at(now);
                    began = server.raft.transfer(at, to).is_ok();
                });
                self.happened.transfers += u64::from(began);
            }
            960..980 => self.read(id),
            980..984 => self.crash(id, random),
            984..990 => self.cut = Some(id).filter(|_| random.u32(..3) > 0),
            _ => {}
        }
    }

    fn arrive(&mut self, random: &mut fastrand::Rng) {
        let Some(message) = take(&mut self.wire, random) else {
            return;
        };
        if self
            .cut
            .is_some_and(|cut| [message.from.0, message.to.0].contains(&cut))
        {
            return;
        }
        if random.u32(..8) == 0 {
            self.wire.push(message.clone());
        }
        let to = message.to.0;
        let handed = matches!(message.body, Body::TimeoutNow);
        let snapshot = self.servers[&to].raft.snapshot().map(|s| s.last);
        let end = self.servers[&to].raft.log().last();
        let installs = matches!(message.body, Body::InstallSnapshot { .. });
        self.within(to, |server, now| server.receive(now, message));
        let raft = &self.servers[&to].raft;
        let new = raft.snapshot().map(|s| s.last) != snapshot;
        self.happened.installed += u64::from(installs && new);
        self.happened.truncated += u64::from(!installs && !raft.log().contains(end));
        self.happened.handed_over += u64::from(handed);
    }

    /// The state machine applies some of the committed entries.
    fn apply(&mut self, id: u64, many: u64) {
        let outside = Outside::claim("apply");
        let raft = &self.servers[&id].raft;
        let state = self.states.get_mut(&id).expect("it exists");
        let before = state.index;
        if state.index < raft.log().before().index {
            let snapshot = raft.snapshot().expect("it holds what is gone").clone();
            state.index = snapshot.last.index;
            state.served.run(&outside, Job::Restore(snapshot));
        }
        for first in state.index + 1..=raft.commit().min(state.index + many) {
            let entries = raft.log().share_until(first, first, usize::MAX);
            state.served.run(&outside, Job::Apply { first, entries });
            state.index = first;
            let sum = state.served.machine().0;
            let other = *self.seen.states.entry(first).or_insert(sum);
            assert_eq!(other, sum, "{id} has another state at {first}");
        }
        let applied = state.index;
        if applied > before {
            self.within(id, |server, _| server.raft.set_applied(applied));
        }
    }

    fn snapshot(&mut self, id: u64) {
        let state = self.states.get_mut(&id).expect("it exists");
        let raft = &self.servers[&id].raft;
        let older = raft.snapshot().is_none_or(|s| s.last.index < state.index);
        // As a node does: a server that waits to be added takes none.
        let may = older && raft.knows_members();
        let Some((last, time, members)) = raft.snapshot_head(state.index).filter(|_| may) else {
            return;
        };
        let job = Job::Snapshot {
            last,
            time,
            members,
        };
        let ApplyResult::Taken(snapshot) = state.served.run(&Outside::claim("apply"), job) else {
            panic!("no snapshot was taken");
        };
        self.happened.snapshots += 1;
        self.within(id, |server, _| {
            server.raft.compact(snapshot);
        });
    }

    fn change_members(&mut self, id: u64, random: &mut fastrand::Rng) {
        let other = NodeId(random.u64(1..=self.servers.len() as u64));
        let address = String::new();
        let change = match random.u32(..4) {
            0 => Change::AddLearner { id: other, address },
            1 => Change::Promote(other),
            2 => Change::Demote(other),
            _ => Change::Remove(other),
        };
        let mut began = false;
        self.within(id, |server, now| {
            let at = server.at(now);
            began = server.raft.change_members(at, &change).is_ok();
        });
        self.happened.changes += u64::from(began);
    }

    fn read(&mut self, id: u64) {
        let mut began = None;
        // The read must see everything that was acknowledged on any server before it began.
        let known = self.servers.values().map(|server| server.raft.commit());
        let known = known.max().unwrap_or(0);
        let next = |server: &mut Server, now| {
            let at = server.at(now);
            began = server.raft.read(at).ok();
        };
        self.seen.reads.insert((id, u64::MAX), known);
        self.within(id, next);
        self.seen.reads.remove(&(id, u64::MAX));
        if let Some(read) = began {
            self.seen.reads.entry((id, read.0)).or_insert(known);
        }
    }

    /// The machine crashes at any time. A write in progress may be complete or missing, but it was
    /// never reported.
    fn crash(&mut self, id: u64, random: &mut fastrand::Rng) {
        self.happened.crashes += 1;
        let old = &self.servers[&id];
        let mut disk = old.disk.clone();
        if let Some(write) = old.writing.as_ref().filter(|_| random.bool()) {
            self.happened.torn_writes += 1;
            disk.apply(write.batch.clone());
        }
        let settings: Settings = old.raft.settings().clone();
        let new = Server::with_seed(settings, self.clocks[&id], disk, random.u64(..));
        self.servers.insert(id, new);
        self.states.insert(id, State::new());
        self.seen.reads.retain(|(reader, _), _| *reader != id);
        self.watched.remove(&id);
        self.judge(id);
    }

    /// Runs one critical section, takes the results, and checks all properties.
    fn within(&mut self, id: u64, section: impl FnOnce(&mut Server, Time)) {
        let now = self.clocks[&id];
        let server = self.servers.get_mut(&id).expect("it exists");
        let before = server.raft.before();
        section(server, now);
        server
            .raft
            .check_transition(&before)
            .expect("the transition");
        server.raft.check_invariants().expect("the invariants");
        server.begin_write();
        let messages = server.raft.take_messages();
        let served = server.raft.take_reads();
        self.judge(id);
        let stored = self.servers[&id].disk.hard_state.term;
        for message in &messages {
            let refuses =
                matches!(message.body, Body::VoteReply { answer } if answer != VoteResult::Granted);
            self.happened.refused_votes += u64::from(refuses);
            if let Err(refused) = self.spec.send(message, stored) {
                panic!("{refused}");
            }
        }
        self.wire.extend(messages);
        for answer in served {
            // A read that completes immediately is not in the list yet.
            let began = self.seen.reads.remove(&(id, answer.id.0));
            let began = began.or_else(|| self.seen.reads.get(&(id, u64::MAX)).copied());
            let began = began.expect("a read begins");
            self.happened.reads += u64::from(answer.index.is_some());
            assert!(
                answer.index.is_none_or(|index| index >= began),
                "{id} reads at {answer:?} what was at {began} before"
            );
        }
    }

    /// Every step of a server is one that the specification allows, and what it takes for durable
    /// is on its disk.
    fn judge(&mut self, id: u64) {
        let Server { raft, disk, .. } = &self.servers[&id];
        let watched = self.watched.entry(id).or_default();
        let step = watched.step(&mut self.spec, raft, false);
        let actions = step.and_then(|actions| is_on_disk(raft, disk).map(|()| actions));
        for action in actions.unwrap_or_else(|refused| panic!("{refused}")) {
            self.happened.elections += u64::from(action == Action::BecomeLeader);
        }
        let seen = &mut self.seen;
        seen.reference.learn(raft, seen.committed);
        if let Some(snapshot) = raft.snapshot()
            && seen.snapshots.insert(id, snapshot.last) != Some(snapshot.last)
        {
            let judged = seen.reference.check(raft.id(), snapshot, Sum::default());
            judged.unwrap_or_else(|refused| panic!("{refused}"));
        }
        let new = raft.commit().saturating_sub(self.seen.committed);
        self.happened.committed += new;
        self.seen.committed += new;
    }
}

impl State {
    fn new() -> State {
        State {
            index: 0,
            served: Applier::new(Sum::default()),
        }
    }
}

impl StateMachine for Sum {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        for &byte in command {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        }
        Bytes::new()
    }

    /// Long enough for several chunks.
    fn snapshot(&mut self) -> Bytes {
        let mut bytes = self.0.to_be_bytes().to_vec();
        bytes.resize(400, 7);
        bytes.into()
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        assert!(bytes.len() == 400 && bytes[8..].iter().all(|&b| b == 7));
        self.0 = u64::from_be_bytes(bytes[..8].try_into().expect("eight bytes"));
        Ok(())
    }
}

/// Usually a recent message, so that campaigns complete. Sometimes a message of any age.
fn take(wire: &mut Vec<Message>, random: &mut fastrand::Rng) -> Option<Message> {
    let oldest = if random.u32(..6) == 0 {
        0
    } else {
        wire.len().saturating_sub(12)
    };
    (!wire.is_empty()).then(|| wire.remove(random.usize(oldest..wire.len())))
}
