//! Random walks: long pseudo-random sequences of calls and events, in clusters of three to five.
//!
//! An exhaustive search can only afford a few events. Some mistakes need many, such as state that a
//! failed call leaves behind for the next call, or a thread that is slow for several terms. Each
//! walk runs on one schedule, and its number is its seed, so every run makes the same walks.

use biglock_raft::{Entry, RoleKind};
use biglock_small::SmallNode;
use fastrand::Rng;

use super::LINES;
use super::calls::CALLERS;
use super::calls::Call::{self, *};
use super::events::Event::{self, *};
use super::events::{LINKS, happen, happen_in_turn};
use super::roles::Role::{self, *};
use super::roles::start;
use crate::support::{Callers, Cluster, Link, MAX_THREADS, Model, NODE_THREADS, Node};

const COUNT: usize = 1_000;

/// The walks grow from the first to the last, so that a counterexample tends to be short.
const MIN_STEPS: usize = 8;
const MAX_STEPS: usize = 40;

/// The starting roles, each with its relative frequency.
const ROLES: &[(Role, u32)] = &[
    (Follower, 2),
    (Candidate, 2),
    (Leader, 3),
    (LeaderAhead(3), 1),
];

/// The events, each with its relative frequency.
const EVENTS: &[(Event, u32)] = &[
    (Timeout, 5),
    (Pause, 1),
    (ElectionTimeout, 2),
    (Vacancy(Link::Up), 3),
    (Vacancy(Link::OneWay), 2),
    (Vacancy(Link::Down), 1),
    (Heartbeat, 5),
    (Line, 3),
    (HiddenLine, 2),
    (Election, 2),
    (RivalElection, 1),
    (HiddenElection, 2),
    (Candidacy, 1),
    (Noise, 1),
    (Requests(Link::Up), 1),
    (Requests(Link::OneWay), 1),
    (AllRequests(Link::Up), 1),
    (AllRequests(Link::OneWay), 2),
    (AllRequests(Link::Down), 2),
    (OldMessage, 2),
    (LateMessages(1), 2),
    (LateMessages(4), 2),
    (Duplicate, 2),
];

/// Each walk chooses its cluster, its slow threads, and then one call or event per step.
pub const WALKS: Model = Model {
    property: "in long random runs with slow threads, a node acts on time and answers correctly",
    goals: &[],
    size: 3,
    body: |cluster| {
        if cluster.lacks_threads(NODE_THREADS + 1) {
            return;
        }
        let number = cluster.choose_sample(COUNT);
        let mut walk = Walk::start(cluster, Rng::with_seed(number as u64));
        for _ in 0..MIN_STEPS + number * (MAX_STEPS - MIN_STEPS + 1) / COUNT {
            walk.step();
        }
        walk.finish();
    },
};

struct Walk<'a> {
    cluster: &'a Cluster,
    node: Node,
    callers: Callers,
    has_timer: bool,
    /// The threads that may stall before a critical section.
    slow_threads: Vec<&'static str>,
    rng: Rng,
}

impl Walk<'_> {
    fn start(cluster: &mut Cluster, mut rng: Rng) -> Walk<'_> {
        let (size, note) = pick(
            &mut rng,
            &[
                ((3, "the cluster has three nodes"), 6),
                ((4, "the cluster has four nodes"), 1),
                ((5, "the cluster has five nodes"), 1),
            ],
        );
        cluster.note(note);
        cluster.resize(size);
        let role = pick(&mut rng, ROLES);
        if role == Leader && one_in(&mut rng, 4) {
            cluster.note("node 1 has a small `max_unapplied`, so it is soon busy");
            cluster.network().limit_backlog(1, 3 * Entry::OVERHEAD);
        }
        // Leaving out the timer makes room for one more caller.
        let has_timer = role != Leader || !one_in(&mut rng, 4);
        let node = start(cluster, role, has_timer);
        happen(cluster, &node, AllRequests(pick_evenly(&mut rng, LINKS)));

        let names = &CALLERS[..MAX_THREADS - Cluster::threads(has_timer).count()];
        let callers = Callers::spawn(cluster, names);
        let own_threads = SmallNode::THREADS.iter().map(|(name, _)| name);
        let mut slow_threads = Vec::from_iter(own_threads.chain(names).copied());
        slow_threads.retain(|_| one_in(&mut rng, 3));
        let mut walk = Walk {
            cluster,
            node,
            callers,
            has_timer,
            slow_threads,
            rng,
        };
        walk.allow_stalls();
        walk
    }

    fn step(&mut self) {
        // Most calls go to a leader, because only a leader accepts proposals.
        let leads = self.node.view().role == RoleKind::Leader;
        if self.callers.any_is_idle() && one_in(&mut self.rng, if leads { 2 } else { 6 }) {
            self.start_random_call(leads);
        } else {
            let event = self.random_event();
            happen(self.cluster, &self.node, event);
        }
        // Sometimes the next step follows before any thread has reacted to this one.
        if one_in(&mut self.rng, 5) {
            return;
        }
        self.cluster.settle();
        if !self.cluster.has_stalled_threads() {
            return;
        }
        if one_in(&mut self.rng, 6) {
            // Forgotten work only shows while no thread is stalled.
            self.cluster.end_stalls();
            self.allow_stalls();
        } else {
            self.cluster.resume_if(|| one_in(&mut self.rng, 4));
        }
    }

    fn allow_stalls(&mut self) {
        let (slow, mut rng) = (self.slow_threads.clone(), self.rng.fork());
        self.cluster
            .stall_if(move |thread| slow.contains(&thread) && one_in(&mut rng, 2));
    }

    fn random_event(&mut self) -> Event {
        let mut events = EVENTS.to_vec();
        let network = self.cluster.network();
        events.retain(|(it, _)| it.is_possible(&network) && (self.has_timer || !it.moves_clock()));
        pick(&mut self.rng, &events)
    }

    fn start_random_call(&mut self, leads: bool) {
        let calls = [
            (Propose, if leads { 20 } else { 3 }),
            (ProposeLongest, if leads { 2 } else { 0 }),
            (ProposeTooLong, 1),
            (NextLine, 5),
            (NextLeader, 2),
            (LaterLeader, 1),
            (AnyLeader, 1),
        ];
        let call = pick(&mut self.rng, &calls);
        self.start_call(call);
    }

    fn start_call(&mut self, call: Call) {
        let line = pick_evenly(&mut self.rng, &LINES);
        self.callers.start(call.prepare(&self.node, line));
    }

    /// Either stops the node in the middle of its work, or lets a new leader decide the open calls.
    fn finish(mut self) {
        if self.callers.any_is_idle() && one_in(&mut self.rng, 2) {
            // Further calls, including a second stop, find a node that is stopping or has stopped.
            for _ in 0..2 {
                if self.callers.any_is_idle() {
                    let call = pick_evenly(&mut self.rng, &[Stop, Panic]);
                    self.start_call(call);
                }
                self.step();
                self.step();
            }
        } else {
            happen_in_turn(self.cluster, &self.node, &[Election, Heartbeat]);
        }
        self.cluster.end_stalls();
        self.callers.dismiss();
    }
}

fn one_in(rng: &mut Rng, count: u32) -> bool {
    rng.u32(..count) == 0
}

fn pick_evenly<T: Copy>(rng: &mut Rng, options: &[T]) -> T {
    options[rng.u32(..options.len() as u32) as usize]
}

/// Picks an option with a probability proportional to its weight.
fn pick<T: Copy>(rng: &mut Rng, options: &[(T, u32)]) -> T {
    let mut rest = rng.u32(..options.iter().map(|(_, weight)| weight).sum::<u32>());
    for &(option, weight) in options {
        if rest < weight {
            return option;
        }
        rest -= weight;
    }
    unreachable!("the number is below the sum of the weights")
}
