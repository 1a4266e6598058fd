//! Tests when a leader steps down because its state machine hangs, with or without its snapshot
//! files. The swarm tests let logs and files hang, but never a state machine.

use std::time::Duration;

use biglock::NodeId;

use super::cluster::Cluster;
use crate::{Disk, DiskFaults, NodeEvent, Outcome, Sim};

/// The maximum election timeout.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The deadline for answering a write, in election timeouts. It allows ten for a hung operation to
/// time out, plus time for an election.
const SOON: u32 = 30;

/// Long enough for a leader to back off several times, in election timeouts.
const LONG: u32 = 50;

/// The node that leads at first.
const FIRST: NodeId = NodeId(1);

/// A leader steps down only if both its files and its state machine hang, as they do on one hung
/// volume. If that happens on all nodes, the step-downs must become rare.
pub fn a_leader_steps_down_for_a_hung_volume(seed: u64) {
    for (files, state) in [(true, false), (false, true), (true, true)] {
        let mut sim = cluster(seed, 3).sim;
        set_hung(&mut sim, FIRST, files, state);
        let stays = new_terms_within(&mut sim, SOON) == 0;
        assert_eq!(stays, !(files && state), "files: {files}, state: {state}");
        assert!(is_answered_soon(&mut sim) || (state && !files));
    }
    let mut sim = cluster(seed, 3).sim;
    (1..=3).for_each(|id| set_hung(&mut sim, NodeId(id), true, true));
    new_terms_within(&mut sim, LONG);
    // Each of the three nodes may step down once more, and split votes may use up further terms.
    let terms = new_terms_within(&mut sim, LONG);
    assert!(terms <= 5, "the term still rises, by {terms}");
}

/// A faulty leader that keeps being re-elected waits longer before each step-down. It must cut this
/// backoff short when a voter that could replace it comes back.
///
/// The snapshot files of all five voters hang. Two voters need a snapshot and two are down, so the
/// leader cannot commit, and no other node can win an election. Then the other nodes' files
/// recover, and a voter with a complete log returns.
pub fn a_voter_that_returns_ends_the_backoff(seed: u64) {
    let (lagging, down) = ([NodeId(2), NodeId(3)], [NodeId(4), NodeId(5)]);
    // If both crashed voters return, the leader can commit again, but a hung state machine still
    // keeps it from answering.
    for (state, returning) in [(false, 1), (true, 2)] {
        let mut cluster = cluster(seed, 5);
        lagging.iter().for_each(|&id| cluster.sim.crash(id));
        cluster.agree(3, true);
        cluster.compact(FIRST);
        let sim = &mut cluster.sim;
        (1..=5).for_each(|id| set_hung(sim, NodeId(id), true, state));
        sim.start_all();
        // Commit one more entry while there is a quorum, so that the state machines have work.
        new_terms_within(sim, 1);
        down.iter().for_each(|&id| sim.crash(id));
        new_terms_within(sim, LONG);
        let terms = new_terms_within(sim, LONG);
        assert!(terms <= 2, "the step-downs do not become rarer: {terms}");
        // Wait until the leader steps down and is re-elected. Its backoff before the next step-down
        // is now the longest so far.
        for leads in [false, true] {
            assert!(sim.run_until(TIMEOUT * 4 * LONG, |sim| sim.leads(FIRST) == leads));
        }
        new_terms_within(sim, 3);
        (2..=5).for_each(|id| set_hung(sim, NodeId(id), false, false));
        down[..returning].iter().for_each(|&id| sim.start(id));
        assert!(is_answered_soon(sim), "the leader keeps its backoff");
    }
}

/// Starts nodes that have snapshot files and check them periodically.
fn cluster(seed: u64, nodes: u64) -> Cluster {
    let mut sim = Sim::of_machines(seed, nodes, DiskFaults::default(), |settings| {
        (settings.heartbeat, settings.keep_entries) = (TIMEOUT / 3, 0);
    });
    let is_ordered = sim.random().bool();
    for machine in sim.machines.values_mut() {
        machine.disk = Disk::default().with_files();
        (machine.features.checks_files, machine.features.log_memory) = (true, None);
        machine.features.ordered_succession = is_ordered;
    }
    (1..=nodes).for_each(|id| set_hung(&mut sim, NodeId(id), false, false));
    sim.start_all();
    let mut cluster = Cluster::of(sim);
    cluster.lead(FIRST);
    cluster.agree(nodes as usize, true);
    cluster
}

/// Sets whether a node's files and its state machine hang, and ends its operations in progress.
fn set_hung(sim: &mut Sim, id: NodeId, files: bool, state: bool) {
    use NodeEvent::{Applied, Saved, Transferred};
    let [files, state] = [files, state].map(|hangs| {
        let time = Duration::from_millis(if hangs { 3_600_000 } else { 1 });
        Some(time..time)
    });
    let machine = sim.machines.get_mut(&id).expect("a machine");
    (machine.features.file_time, machine.apply_time) = (files, state);
    sim.hasten(id, |event| matches!(event, Saved | Transferred | Applied));
}

/// Proposes one write in each of `timeouts` election timeouts, and counts the terms that begin.
fn new_terms_within(sim: &mut Sim, timeouts: u32) -> u64 {
    let term = |sim: &Sim| sim.ids().map(|id| sim.term(id).0).max().unwrap_or(0);
    let before = term(sim);
    for _ in 0..timeouts {
        // A refusal is expected while there is no leader.
        let _ = sim.propose(sim.leader().unwrap_or(FIRST), "x");
        sim.run_for(TIMEOUT);
    }
    term(sim) - before
}

fn is_answered_soon(sim: &mut Sim) -> bool {
    sim.outcomes.clear();
    (0..SOON).any(|_| {
        new_terms_within(sim, 1);
        (sim.outcomes.values()).any(|outcome| matches!(outcome, Outcome::Decided(Ok(_))))
    })
}
