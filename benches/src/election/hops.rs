//! Breaks an election's latency down into *hops*: the steps on the critical path from the election
//! timeout until a majority knows the new leader.

use std::path::Path;
use std::time::Duration;

use biglock::raft::{RoleKind, majority};

use crate::election::MAX_REJECTED;
use crate::election::cluster::{Cluster, Setup};
use crate::election::step_trace::{Event, Standing, Trace, TracedStep};
use crate::support::stopwatch::Moment;

/// The labels of an election's steps (hops), in order. Each hop starts where the previous one ends.
pub const HOPS: [&str; 11] = [
    "timeout fires -> election thread has the lock",
    "node becomes a candidate",
    "requests are sent, candidate's write begins",
    "network: request reaches the deciding voter",
    "voter decides",
    "voter persists its vote and sends the reply",
    "network: reply reaches the candidate",
    "candidate counts the deciding vote",
    "rest of own write -> election thread has the lock",
    "candidate becomes leader: (a)",
    "network: a majority learns of the leader: (b)",
];

/// Runs elections without pre-vote. Returns one row of hop durations per election, and the number
/// of elections that had to be retried.
///
/// # Panics
/// If too many elections are invalid, or their critical path cannot be found in the trace.
pub fn measure(setup: Setup, scratch: &Path, elections: usize) -> (Vec<Vec<Duration>>, usize) {
    assert!(!setup.pre_vote, "the path has one round");
    let trace = Trace::default();
    let mut cluster = Cluster::traced(setup, scratch, &trace);
    let mut rows = Vec::with_capacity(elections);
    // Invalid elections are retried, so there can be more attempts than rows.
    let mut attempts = 0;
    while rows.len() < elections {
        assert!(
            attempts < 2 * rows.len() + MAX_REJECTED,
            "found the path of only {} of {attempts} elections: is the disk too slow, or was a \
             critical section renamed?",
            rows.len()
        );
        attempts += 1;
        trace.take();
        match cluster.fire() {
            Ok((_, (candidate, fired))) => {
                let steps = trace.take();
                let path = path(&steps, setup.nodes, candidate, fired);
                rows.extend(path.map(|moments| gaps(fired, &moments)));
            }
            Err(_) => cluster = Cluster::traced(setup, scratch, &trace),
        }
    }
    (rows, attempts - elections)
}

fn gaps(mut from: Moment, moments: &[Moment]) -> Vec<Duration> {
    let mut gap = |&to: &Moment| {
        let gap = to.since(from);
        from = to;
        gap
    };
    moments.iter().map(&mut gap).collect()
}

/// Finds the election's critical path in the recorded steps, and returns the time at which each of
/// the `HOPS` ended. Returns `None` if a step is missing.
fn path(
    steps: &[TracedStep],
    nodes: usize,
    candidate: usize,
    fired: Moment,
) -> Option<Vec<Moment>> {
    let first = |node: usize, after: Moment, is: &dyn Fn(&Event) -> bool| {
        steps
            .iter()
            .find(|step| step.node == node && step.at >= after && is(&step.event))
            .map(|step| step.at)
    };
    let last = |node: usize, before: Moment, event: Event| {
        let mut steps = steps.iter().rev();
        steps
            .find(|step| step.node == node && step.at < before && step.event == event)
            .map(|step| step.at)
    };
    let leaves = |section: &'static str, state: fn(&Standing) -> bool| {
        move |event: &Event| match event {
            Event::Left(name, left) => *name == section && state(left),
            _ => false,
        }
    };
    let handles = "handle a message";

    let campaigns = first(
        candidate,
        fired,
        &leaves("campaign", |left| left.role == RoleKind::Candidate),
    )?;
    // Take the election thread's last lock acquisition before the node became a candidate as the
    // thread's wake-up time. This event exists even if the thread never slept because its deadline
    // had already passed.
    let woke = last(candidate, campaigns, Event::Has("campaign"))?;
    let requests = first(candidate, campaigns, &|event| {
        *event == Event::Sends("RequestVote")
    })?;
    let (counted, voter) = deciding(steps, nodes, candidate, requests)?;
    let answered = last(candidate, counted, Event::Wants(handles))?;
    let decided = first(voter, requests, &leaves(handles, |_| true))?;
    let asked_voter = last(voter, decided, Event::Wants(handles))?;
    let answers = first(voter, decided, &|event| *event == Event::Sends("VoteReply"))?;
    let leads = first(
        candidate,
        counted,
        &leaves("count the votes", |left| left.role == RoleKind::Leader),
    )?;
    let wakes = last(candidate, leads, Event::Has("count the votes"))?;
    let mut known: Vec<Moment> = (0..nodes)
        .filter(|&node| node != candidate)
        .filter_map(|node| first(node, leads, &leaves(handles, |left| left.led)))
        .collect();
    known.sort_unstable();
    let known = *known.get(majority(nodes) - 2)?;
    Some(vec![
        woke,
        campaigns,
        requests,
        asked_voter,
        decided,
        answers,
        answered,
        counted,
        wakes,
        leads,
        known,
    ])
}

/// Finds the vote that completed the candidate's majority. Returns the time at which that vote was
/// counted, and the voter's index. The candidate's own vote counts towards the majority here even
/// before it is durable.
fn deciding(
    steps: &[TracedStep],
    nodes: usize,
    candidate: usize,
    after: Moment,
) -> Option<(Moment, usize)> {
    let mut before: u64 = 1 << candidate;
    for step in steps
        .iter()
        .filter(|step| step.node == candidate && step.at >= after)
    {
        if let Event::Left(_, left) = step.event {
            if (before | left.granted).count_ones() as usize >= majority(nodes) {
                let voter = (left.granted & !before).trailing_zeros();
                return Some((step.at, usize::try_from(voter).ok()?));
            }
            before |= left.granted;
        }
    }
    None
}
