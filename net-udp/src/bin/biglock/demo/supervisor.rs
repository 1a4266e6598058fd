//! The supervisor: starts the cluster, kills the leaders or random nodes, and measures the failover
//! times.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use biglock::Config;
use biglock::raft::majority;
use crossbeam_channel::{Receiver, select};
use fastrand::Rng;
use thiserror::Error;

use super::args::{Args, Kill};
use super::cluster::Cluster;
use super::cluster_state::{ClusterState, Leadership};
use super::load::{CheckedWrites, Load};
use super::process::{Event, EventKind, now};
use super::safety_checks::SafetyChecks;
use super::screen::{Progress, Screen};
use super::summary::Failover;
use crate::node_event::NodeEvent;
use crate::signals::{self, Signal};

/// How many times to try starting a node. A start can fail if another process has taken the port.
const ATTEMPTS: u32 = 5;
/// The pause between attempts to restart a node.
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(300);
/// The redraw interval of the status panel.
const REDRAW: Duration = Duration::from_millis(100);

/// A signal stopped the demo.
#[derive(Debug, Error)]
#[error("stopped by {}", signals::name(*.0))]
pub struct Interrupted(i32);

impl Interrupted {
    /// Returns 128 plus the signal number, the shell convention for a process ended by a signal.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(u8::try_from(128 + self.0).unwrap_or(u8::MAX))
    }
}

/// A node's process exited without being killed by the demo.
#[derive(Debug, Error)]
#[error("node {node} ended by itself: {how}{output}")]
struct Died {
    node: u64,
    /// Whether the node had reported that it was running.
    ran: bool,
    how: String,
    /// The last line of standard error.
    output: String,
}

/// A running demo.
pub struct Supervisor<'a> {
    args: &'a Args,
    seed: u64,
    /// The timeout for each wait, such as for an election. A correct cluster never takes this long.
    timeout: Duration,
    random: Rng,
    heartbeat: Duration,
    /// The maximum time for which `--kill any` leaves nodes down. It exceeds the election timeout,
    /// so that the surviving nodes hold an election in some rounds.
    downtime: Duration,
    cluster: Cluster,
    /// The writing clients, which run from the first election until the last round is over.
    load: Option<Load>,
    /// The result of verifying the clients' writes after the last round.
    found: Option<CheckedWrites>,
    signals: Receiver<Signal>,
    cluster_state: ClusterState,
    checks: SafetyChecks,
    screen: Screen,
    /// Completed rounds.
    done: u32,
    failovers: Vec<Failover>,
    /// When a node first reported a change of term or leader after the leader was last killed.
    noticed_at: Option<Instant>,
    /// The last line that each node wrote to standard error.
    last_errors: BTreeMap<u64, String>,
}

impl<'a> Supervisor<'a> {
    /// Prepares a demo without starting a process.
    pub fn new(
        args: &'a Args,
        seed: u64,
        config: &Config,
        screen: Screen,
        signals: Receiver<Signal>,
    ) -> anyhow::Result<Supervisor<'a>> {
        Ok(Supervisor {
            args,
            seed,
            timeout: Duration::from_secs(10).max(config.election_timeout_max * 40),
            random: Rng::with_seed(seed),
            heartbeat: config.heartbeat_interval,
            downtime: config.election_timeout_max * 2,
            cluster: Cluster::new(args, seed)?,
            load: None,
            found: None,
            signals,
            cluster_state: ClusterState::default(),
            checks: SafetyChecks::default(),
            screen,
            done: 0,
            failovers: Vec::new(),
            noticed_at: None,
            last_errors: BTreeMap::new(),
        })
    }

    /// Runs all rounds.
    ///
    /// # Errors
    /// If a safety property is violated, no leader is elected, a write is lost or applied twice, a
    /// node exits by itself, or a signal arrives.
    pub fn run(&mut self) -> anyhow::Result<()> {
        self.start_all()?;
        self.settle()?;
        if self.args.clients > 0 {
            let mut config = self.cluster.client();
            config.timeout = self.timeout;
            config.patience = config.patience.max(self.timeout * 4);
            self.load = Some(Load::start(config, self.args.clients)?);
        }
        while self.done < self.args.rounds {
            match self.args.kill {
                Kill::Leader => self.kill_leader()?,
                Kill::Any => self.kill_any()?,
            }
        }
        self.check_writes()
    }

    /// Stops the clients, and checks all their writes.
    fn check_writes(&mut self) -> anyhow::Result<()> {
        let Some(load) = self.load.take() else {
            return Ok(());
        };
        // This message gives no write count, because some writes are still in flight. The final
        // summary has the total.
        let text = "verify every acknowledged write";
        self.screen.note(now(), "clients", text)?;
        let result = load.finish()?;
        loop {
            if let Ok(found) = result.try_recv() {
                self.found = Some(found?);
                return Ok(());
            }
            self.step(now() + REDRAW)?;
        }
    }

    /// Stops all processes and removes their data. Returns the results needed for the summary.
    pub fn end(self) -> (Screen, Vec<Failover>, SafetyChecks, Option<CheckedWrites>) {
        drop(self.load);
        drop(self.cluster);
        (self.screen, self.failovers, self.checks, self.found)
    }

    fn start_all(&mut self) -> anyhow::Result<()> {
        let mut attempt = 1;
        loop {
            let dir = self.cluster.dir().display();
            self.screen
                .note(now(), "demo", &format!("keeps its data in {dir}"))?;
            for id in 1..=self.args.nodes {
                self.start(id, "started")?;
            }
            let all = self.args.nodes as usize;
            let result = self.wait_for("every node to start", |cluster_state| {
                (cluster_state.running() == all).then_some(())
            });
            match result {
                Err(error) if attempt < ATTEMPTS && is_failed_start(&error) => {
                    self.screen
                        .note(now(), "demo", &format!("{error}; trying other addresses"))?;
                    self.cluster = Cluster::new(self.args, self.seed)?;
                    self.cluster_state = ClusterState::default();
                    self.checks = SafetyChecks::default();
                }
                result => return result.map(|_| ()),
            }
            attempt += 1;
        }
    }

    fn restart(&mut self, id: u64) -> anyhow::Result<()> {
        let mut attempt = 1;
        loop {
            self.start(id, "restarted on its old store")?;
            let result = self.wait_for("a node to start again", |cluster_state| {
                cluster_state
                    .node(id)
                    .is_some_and(|node| node.ran)
                    .then_some(())
            });
            match result {
                Err(error) if attempt < ATTEMPTS && is_failed_start(&error) => {
                    self.screen
                        .note(now(), "demo", &format!("{error}; trying again"))?;
                    self.cluster_state.killed(id);
                    self.rest(BETWEEN_ATTEMPTS)?;
                }
                result => return result.map(|_| ()),
            }
            attempt += 1;
        }
    }

    fn start(&mut self, id: u64, how: &str) -> anyhow::Result<()> {
        // Take the timestamp before spawning, to keep the printed times in order. Events that
        // arrive from other nodes during the spawn are printed after this note.
        let at = now();
        let (incarnation, pid, addr) = self.cluster.start(id)?;
        self.cluster_state.started(incarnation, pid);
        let text = format!("{how}: process {pid}, {addr}");
        self.screen.note(at, &format!("node {id}"), &text)?;
        Ok(())
    }

    /// Waits until all nodes follow the same leader, and checks that a majority voted for it.
    fn settle(&mut self) -> anyhow::Result<Leadership> {
        let (known, _) =
            self.wait_for("all nodes to follow one leader", ClusterState::known_to_all)?;
        self.checks
            .check_elected(known.term, known.leader, self.majority())?;
        Ok(known)
    }

    /// Waits for `--pause-ms` plus some jitter before the next kill.
    fn pause(&mut self) -> anyhow::Result<()> {
        // A random delay, so that the kills are not synchronized with the heartbeats.
        let jitter = self.random_time(self.heartbeat);
        self.rest(Duration::from_millis(self.args.pause_ms) + jitter)
    }

    fn random_time(&mut self, longest: Duration) -> Duration {
        Duration::from_micros(self.random.u64(..=longest.as_micros() as u64))
    }

    /// Runs one round that kills a random set of nodes and restarts them after a random delay.
    fn kill_any(&mut self) -> anyhow::Result<()> {
        let name = format!("round {}", self.done + 1);
        self.pause()?;

        let count = self.random.usize(1..=self.args.nodes as usize);
        let nodes = self.random.choose_multiple(1..=self.args.nodes, count);
        let killed_at = now();
        for &id in &nodes {
            self.cluster.kill(id)?;
            self.cluster_state.killed(id);
        }
        let names: Vec<String> = nodes.iter().map(|id| format!("node {id}")).collect();
        let text = format!("kill -9 {}", names.join(", "));
        self.screen.kill(killed_at, &name, &text)?;
        self.draw();

        let downtime = self.random_time(self.downtime);
        self.rest(downtime)?;
        self.recover(&name, &nodes)?;
        self.done += 1;
        Ok(())
    }

    /// Runs one round that kills the leader, measures the failover time, and restarts the node.
    fn kill_leader(&mut self) -> anyhow::Result<()> {
        let round = self.done + 1;
        let name = format!("round {round}");
        self.pause()?;

        let old = self.settle()?;
        let killed_at = self.cluster.kill(old.leader)?;
        self.cluster_state.killed(old.leader);
        self.noticed_at = None;
        let text = format!(
            "kill -9 node {}, the leader of term {}",
            old.leader, old.term
        );
        self.screen.kill(killed_at, &name, &text)?;
        self.draw();

        let majority = self.majority();
        let what = format!("a leader after node {} of term {}", old.leader, old.term);
        let (new, known_at) = self.wait_for(&what, |cluster_state| {
            let later = |new: &Leadership| new.term > old.term && new.leader != old.leader;
            cluster_state.known_to(majority).filter(later)
        })?;
        let all = self.args.nodes;
        let noticed_at = self.noticed_at.unwrap_or(known_at);
        let since_kill = |at: Instant| at.checked_duration_since(killed_at);
        match since_kill(known_at).zip(since_kill(noticed_at)) {
            Some((took, noticed)) => {
                let failover = Failover::new(round, old, new, took, noticed);
                let text = format!(
                    "{majority} of {all} know that node {} leads, {:.1} ms after the kill",
                    new.leader, failover.ms
                );
                self.screen.result(known_at, &name, &text)?;
                self.failovers.push(failover);
                self.done += 1;
            }
            // An election had already begun just before the kill, so this round did not measure a
            // failover. Discard it.
            None => {
                let text = "the leader was changing at that moment: this round is repeated";
                self.screen.note(known_at, &name, text)?;
            }
        }
        self.recover(&name, &[old.leader])
    }

    /// Restarts the killed nodes, and waits until all nodes follow one leader.
    fn recover(&mut self, name: &str, killed: &[u64]) -> anyhow::Result<()> {
        for &id in killed {
            self.restart(id)?;
        }
        self.settle()?;
        let text = format!("all {} nodes follow one leader again", self.args.nodes);
        self.screen.note(now(), name, &text)?;
        Ok(())
    }

    fn majority(&self) -> usize {
        majority(self.args.nodes as usize)
    }

    /// Processes events until `found` returns a value for the cluster's state. Returns that value
    /// and the arrival time of the last event processed.
    fn wait_for<R>(
        &mut self,
        what: &str,
        found: impl Fn(&ClusterState) -> Option<R>,
    ) -> anyhow::Result<(R, Instant)> {
        let by = now() + self.timeout;
        let mut at = now();
        loop {
            if let Some(found) = found(&self.cluster_state) {
                return Ok((found, at));
            }
            if now() >= by {
                bail!("timeout: waited {:?} for {what}", self.timeout);
            }
            if let Some(arrived) = self.step(by)? {
                at = arrived;
            }
        }
    }

    /// Waits for `time` while continuing to process the nodes' events.
    fn rest(&mut self, time: Duration) -> anyhow::Result<()> {
        let by = now() + time;
        while now() < by {
            self.step(by)?;
        }
        Ok(())
    }

    /// Processes at most one event or signal, waiting no later than `by`, and redraws the panel.
    /// Returns the event's arrival time, if there was an event.
    fn step(&mut self, by: Instant) -> anyhow::Result<Option<Instant>> {
        let (events, signals) = (self.cluster.events().clone(), self.signals.clone());
        let timeout = by.saturating_duration_since(now()).min(REDRAW);
        let mut arrived = None;
        select! {
            recv(events) -> event => {
                let event = event.context("internal error: the event channel is closed")?;
                arrived = Some(event.at);
                self.process(&event)?;
            }
            recv(signals) -> signal => match signal.context("the signal handler has stopped")? {
                Signal::Inspect => self.cluster.inspect(),
                Signal::Stop(number) => {
                    let end = Interrupted(number);
                    let text = format!("{end}: stopping all nodes and removing their data");
                    self.screen.note(now(), "demo", &text)?;
                    return Err(end.into());
                }
            },
            default(timeout) => {}
        }
        self.draw();
        match self.cluster_state.ended() {
            Some(id) => Err(self.died(id)),
            None => Ok(arrived),
        }
    }

    fn draw(&mut self) {
        let progress = Progress {
            done: self.done,
            last: self.failovers.last(),
            writes: self.load.as_ref().map(Load::acknowledged),
        };
        self.screen.draw(&self.cluster_state, &progress);
    }

    /// Checks and shows an event, and updates the state of the cluster.
    fn process(&mut self, event: &Event) -> anyhow::Result<()> {
        match &event.kind {
            EventKind::Reported(node_event) => {
                let checked = self.checks.check(event.incarnation, node_event);
                self.screen
                    .event(event, self.cluster_state.node(event.incarnation.node))?;
                checked?;
            }
            EventKind::Invalid(line) => {
                bail!(
                    "node {} wrote a line that is not an event: {line}",
                    event.incarnation.node
                )
            }
            // The demo shows the changes of leader in its own way.
            EventKind::Stderr(text) if text.split_whitespace().nth(1) == Some("INFO") => {}
            EventKind::Stderr(text) => {
                self.last_errors
                    .insert(event.incarnation.node, text.clone());
                self.screen.event(event, None)?;
            }
            EventKind::Ended => {}
        }
        let is_current = self.cluster_state.update(event);
        if is_current
            && matches!(
                event.kind,
                EventKind::Reported(NodeEvent::Leadership { .. })
            )
        {
            self.noticed_at.get_or_insert(event.at);
        }
        Ok(())
    }

    /// Describes why a node exited by itself.
    fn died(&mut self, id: u64) -> anyhow::Error {
        let how = self.cluster.reap(id);
        let ran = self.cluster_state.node(id).is_some_and(|node| node.ran);
        // Reaping joined the threads that read the node's output, so its last error message has
        // been sent to the event channel. Drain the channel to get it.
        let left: Vec<Event> = self.cluster.events().try_iter().collect();
        for event in left {
            if let Err(error) = self.process(&event) {
                return anyhow!("{error}; and node {id} ended by itself: {how}");
            }
        }
        let output = self.last_errors.remove(&id);
        Died {
            node: id,
            ran,
            how,
            output: output.map_or(String::new(), |text| format!("; its last message: {text}")),
        }
        .into()
    }
}

/// Whether `error` means that a node exited during startup. That is worth a retry, because another
/// process may have taken its port.
fn is_failed_start(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Died>().is_some_and(|died| !died.ran)
}
