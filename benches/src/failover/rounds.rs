//! Makes a cluster's leader fail repeatedly, and measures each failover.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use biglock_launcher::Signal;
use tempfile::TempDir;

use super::cluster::Cluster;
use super::etcd::Etcd;
use super::history::Leader;
use super::nodes::Nodes;
use super::scenario::{Failure, Samples, Scenario, System, Workload};
use super::writer::{Acknowledged, Writers};
use crate::support::hosts::Hosts;
use crate::support::pauses::Pauses;
use crate::support::processes::end_children_on_signal;
use crate::support::reservoir;
use crate::support::results::{add, nanos};
use crate::support::stopwatch::{Moment, now, pause};

/// Before it fails the next leader, the benchmark waits for `BEFORE.0` heartbeat intervals and then
/// for `BEFORE.1` acknowledged writes. This lets the previously failed node catch up.
const BEFORE: (u32, usize) = (4, 5);

/// A client's outage can outlast the election, because the client may still be sending to the old
/// leader. So once all surviving nodes know the new leader, the measurement continues for at least
/// `AFTER.0` heartbeat intervals and `AFTER.1` acknowledged writes.
const AFTER: (u32, usize) = (1, 3);

/// How many times to wait for a stable leader before giving up with an error. An attempt fails if
/// the leader changes before the benchmark has injected a failure.
const MAX_ATTEMPTS: usize = 20;

/// The warm-up time of new clients, in round trips. Their writes are not recorded during this time,
/// because the congestion windows are still growing.
const WARM_UP: u32 = 20;

/// This advice is appended to an error message if longer timeouts might have prevented the error.
/// The `situation` benchmark recognises such errors by this suffix.
pub(crate) const REMEDY: &str = "raise the election timeouts, or lower the loss or the load";

/// One failover.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    /// The longest time between two acknowledged writes.
    pub outage: Duration,
    /// The time from the failure until a majority knew the next leader. `None` for etcd.
    pub election: Option<Duration>,
}

/// A running cluster with a client that writes.
pub struct Rounds {
    scenario: Scenario,
    /// Declared before `cluster`, so that the clients are dropped while the cluster can still
    /// answer their pending writes.
    writers: Writers,
    cluster: Box<dyn Cluster>,
    /// `term` is the latest term in which a leader was seen. `written` is the time of the latest
    /// acknowledged write.
    term: u64,
    written: Moment,
    /// Failure-free time up to this moment has already been added to `samples.healthy`.
    counted: Moment,
    pauses: Pauses,
    samples: Samples,
}

impl Rounds {
    /// Starts the cluster, with its files in a new directory under `scratch`. For
    /// [`Failure::Dead`], the calling thread moves to a new network namespace.
    ///
    /// # Errors
    /// If the system cannot cause the failure, a node does not start, or the cluster fails to elect
    /// a leader or to acknowledge a write.
    pub fn start(scenario: &Scenario, scratch: &Path) -> Result<Rounds, String> {
        scenario.failure.check()?;
        end_children_on_signal();
        let dir = TempDir::new_in(scratch).map_err(|why| format!("no data directory: {why}"))?;
        let hosts = match scenario.failure {
            Failure::Dead => Hosts::of_namespaces(scenario.nodes).map_err(|why| why.to_string())?,
            _ => Hosts::Loopback,
        };
        let mut cluster: Box<dyn Cluster> = match &scenario.system {
            System::Etcd(program) => Box::new(Etcd::start(program, scenario, hosts, dir)?),
            _ => Box::new(Nodes::start(scenario, hosts, dir)?),
        };
        let first = await_leader(&mut *cluster, scenario, None)?;
        let mut rounds = Rounds {
            scenario: scenario.clone(),
            writers: Writers::start(vec![cluster.client(Workload::LIGHT.bytes)?]),
            cluster,
            term: first.term,
            written: now(),
            counted: now(),
            pauses: Pauses::watch(),
            samples: Samples::default(),
        };
        // Start measuring after the first write, which also has to open the client's session.
        rounds.counted = rounds.next_write()?.0.at;
        Ok(rounds)
    }

    /// What was measured so far.
    pub fn samples(&self) -> &Samples {
        &self.samples
    }

    /// Replaces the clients, and waits until they have warmed up.
    ///
    /// # Errors
    /// If a client does not start, or the cluster acknowledges none of its writes.
    pub fn set_workload(&mut self, workload: Workload) -> Result<(), String> {
        let clients = (0..workload.writers).map(|_| self.cluster.client(workload.bytes));
        self.writers = Writers::start(clients.collect::<Result<_, _>>()?);
        let (begin, limit) = (now(), self.scenario.wait_limit());
        let mut waiting = BTreeSet::from_iter(0..workload.writers);
        while !waiting.is_empty() {
            if now().since(begin) > limit {
                return Err(format!("a client wrote nothing in {limit:.0?}: {REMEDY}"));
            }
            waiting.remove(&self.next_write()?.0.writer);
        }
        pause(self.scenario.network.round_trip * WARM_UP);
        let warm = now();
        while self.written < warm {
            self.next_write()?;
        }
        Ok(())
    }

    /// Lets the cluster run for `time` without injecting a failure. Records write latencies, and
    /// counts any election during that time as needless.
    ///
    /// # Errors
    /// If the cluster elects no leader or acknowledges no write.
    pub fn observe(&mut self, time: Duration) -> Result<(), String> {
        pause(time);
        self.record_writes(1)?;
        self.healthy_leader().map(drop)
    }

    fn signal(&mut self, leader: Leader, signal: Signal) -> Result<(), String> {
        let process = self.cluster.process(leader.node);
        if let Some(status) = process.ended() {
            return Err(format!("the process of a node has ended: {status}"));
        }
        let sent = process.signal(signal);
        sent.map_err(|why| format!("cannot send a signal to a node: {why}"))
    }

    /// Makes the leader fail at a random moment, and measures the failover. Once writes succeed
    /// again, brings the failed node back into the cluster.
    ///
    /// # Errors
    /// If the cluster elects no leader or acknowledges no write, or its leader keeps changing.
    pub fn fail_leader(&mut self) -> Result<Round, String> {
        let leader = self.stable_leader()?;
        let failed = now();
        match self.scenario.failure {
            Failure::Killed => self.signal(leader, Signal::KILL)?,
            Failure::Dead => Hosts::connect(leader.node, false)?,
            Failure::Silent => self.signal(leader, Signal::STOP)?,
            Failure::Terminated => self.signal(leader, Signal::TERM)?,
            Failure::Removed => self.cluster.set_member(leader.node, false)?,
        }
        self.term = await_leader(&mut *self.cluster, &self.scenario, Some(leader))?.term;
        let outage = self.longest_gap(failed)?;
        self.counted = now();
        match self.scenario.failure {
            Failure::Killed | Failure::Terminated => self.cluster.restart(leader.node)?,
            Failure::Dead => {
                // A machine that returned sooner would make the failure detectors back off.
                pause(Duration::from_millis(3 * self.scenario.timeouts.min));
                Hosts::connect(leader.node, true)?;
            }
            Failure::Silent => self.signal(leader, Signal::CONT)?,
            Failure::Removed => self.cluster.set_member(leader.node, true)?,
        }
        add(&mut self.samples.outages, outage);
        self.samples.stall = self.pauses.longest();
        let election = self.cluster.election(leader).map(|election| {
            let took = election.known.since(failed);
            add(&mut self.samples.elections, took);
            self.samples.split_votes += election.split_votes;
            took
        });
        Ok(Round { outage, election })
    }

    /// Waits until all nodes have followed the same leader for a while, and returns that leader.
    /// The wait ends at a random point between two heartbeats.
    fn stable_leader(&mut self) -> Result<Leader, String> {
        let heartbeat = self.scenario.heartbeat();
        for _ in 0..MAX_ATTEMPTS {
            let leader = self.healthy_leader()?;
            pause(heartbeat * BEFORE.0);
            let write = self.record_writes(BEFORE.1)?;
            // Pause for a random time, so that the failure is synchronised with neither the
            // heartbeats nor the client's writes.
            pause(heartbeat.max(write).mul_f64(fastrand::f64()));
            if self.healthy_leader()? == leader {
                return Ok(leader);
            }
        }
        Err(format!("the leader changes all the time: {REMEDY}"))
    }

    /// Waits until all nodes agree on a leader, and returns that leader.
    ///
    /// Also updates the statistics: each new term counts as a needless election, and the elapsed
    /// time counts as failure-free. So do not call this during a failover.
    fn healthy_leader(&mut self) -> Result<Leader, String> {
        let leader = await_leader(&mut *self.cluster, &self.scenario, None)?;
        let at = now();
        self.samples.needless_elections += leader.term.saturating_sub(self.term);
        self.samples.healthy += nanos(at.since(self.counted));
        self.samples.stall = self.pauses.longest();
        (self.term, self.counted) = (leader.term, at);
        Ok(leader)
    }

    /// Records the latencies of the writes that have already been acknowledged, then waits for and
    /// records `more` further writes. Returns the latency of the last write. Call this only between
    /// failovers.
    fn record_writes(&mut self, mut more: usize) -> Result<Duration, String> {
        let (begin, mut latency) = (now(), Duration::ZERO);
        while more > 0 {
            let (write, failed) = self.next_write()?;
            let samples = &mut self.samples;
            latency = write.took;
            reservoir::record(
                &mut samples.writes,
                &mut samples.omitted_writes,
                nanos(latency),
            );
            samples.failed_writes += failed;
            more -= usize::from(write.at > begin);
        }
        Ok(latency)
    }

    /// Measures the client's outage: the longest gap between consecutive acknowledged writes.
    /// `failed` is the time of the leader's failure. Gaps that ended before then are ignored.
    fn longest_gap(&mut self, failed: Moment) -> Result<Duration, String> {
        let (replaced, least) = (now(), self.scenario.heartbeat() * AFTER.0);
        let (mut longest, mut writes) = (Duration::ZERO, 0);
        while writes < AFTER.1 || self.written.since(replaced) < least {
            let before = self.written;
            let at = self.next_write()?.0.at;
            if at > failed {
                longest = longest.max(at.since(before));
            }
            writes += usize::from(at > replaced);
        }
        Ok(longest)
    }

    /// The next acknowledged write, and the number of writes that failed before it.
    fn next_write(&mut self) -> Result<(Acknowledged, usize), String> {
        let (begin, limit, mut failed) = (now(), self.scenario.wait_limit(), 0);
        while let Some(left) = limit.checked_sub(now().since(begin))
            && let Ok(write) = self.writers.writes.recv_timeout(left)
        {
            if let Some(write) = write {
                self.written = write.at;
                return Ok((write, failed));
            }
            failed += 1;
        }
        Err(format!("no write succeeded in {limit:.0?}: {REMEDY}"))
    }
}

fn await_leader(
    cluster: &mut dyn Cluster,
    scenario: &Scenario,
    failed: Option<Leader>,
) -> Result<Leader, String> {
    let (begin, limit) = (now(), scenario.wait_limit());
    while now().since(begin) < limit {
        if let Some(leader) = cluster.leader(failed)? {
            return Ok(leader);
        }
    }
    Err(format!(
        "the nodes agreed on no leader in {limit:.0?}: {REMEDY}"
    ))
}
