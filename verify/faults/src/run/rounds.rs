//! Injects the planned faults of each round, and waits for the cluster to recover.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, bail};
use biglock::{Clock, Time};
use biglock_launcher::Signal;
use biglock_udp::{ClientConfig, KvClient};
use biglock_verify::spec::trace;
use crossbeam_channel::{Receiver, RecvTimeoutError};
use fastrand::Rng;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level;
use tempfile::TempDir;

use super::arguments::Args;
use super::clients::Load;
use super::cluster::{CLUSTER, Cluster, leader, servers};
use super::damage::UNTIL_FORGOTTEN;
use super::disk::{Disks, Stall};
use super::host::HostId;
use super::links::Links;
use super::members::Replacement;
use super::plan::{self, Fault, Kind, Victim};

/// A signal has ended the test.
#[derive(Debug)]
pub struct Interrupted;

impl fmt::Display for Interrupted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("interrupted")
    }
}

impl std::error::Error for Interrupted {}

/// The state of one test run. The fields are declared in the order in which they must be dropped.
pub struct Run {
    pub(super) load: Load,
    /// The nodes.
    pub cluster: Cluster,
    /// The binary that the nodes switch to in an upgrade test.
    pub next_program: PathBuf,
    links: Arc<Mutex<Links>>,
    /// Whether disks can be stuck, be slow and lose power.
    has_images: bool,
    /// The nodes reserved by each active fault, keyed by fault number. New faults do not target
    /// them.
    disturbed: BTreeMap<usize, Vec<u8>>,
    /// A member that is being replaced.
    pub(super) replacement: Option<Replacement>,
    /// The threads that ask nodes to take a snapshot or transfer leadership. The test ignores
    /// whether these requests succeed.
    pub(super) requests: Vec<JoinHandle<()>>,
    seed: u64,
    only: Vec<Kind>,
    pub(super) clock: Clock,
    signals: Receiver<()>,
    logs: PathBuf,
    /// The number of faults so far.
    pub(super) faults: usize,
    _scratch: TempDir,
}

impl Run {
    /// Starts the network, the nodes and the clients.
    pub fn new(args: &Args, seed: u64, program: PathBuf) -> anyhow::Result<Run> {
        let signals = listen()?;
        let scratch = tempfile::Builder::new()
            .prefix("biglock-faults-")
            .tempdir()?;
        let logs = args.logs.join(format!("seed-{seed}"));
        let _ = fs::remove_dir_all(&logs);
        fs::create_dir_all(&logs)
            .with_context(|| format!("cannot create the directory {}", logs.display()))?;
        let logs = logs.canonicalize()?;
        let disks = Disks::new(scratch.path(), args.clients)?;
        println!(
            "{} nodes, {} clients, --seed {seed}",
            args.nodes, args.clients
        );
        if let Some(why) = &disks.no_images {
            println!(
                "Disks are in memory: they can be full, but not slow or stuck, and they keep what was \
                 not synced. That needs root, loop devices, mkfs.ext4 and fsfreeze ({why})."
            );
        }
        let links = Arc::new(Mutex::new(Links::default()));
        let first = match &args.upgrade_from {
            Some(older) => older
                .canonicalize()
                .context("the older program is missing")?,
            None => program.clone(),
        };
        let has_images = disks.no_images.is_none();
        let disks = (disks, logs.as_path());
        let mut cluster = Cluster::new(first, args.nodes, links.clone(), disks, args.trace, seed)?;
        if !cluster.has_clocks {
            println!("All nodes share one clock: `unshare` or the kernel has no time namespaces.");
        }
        let [one, two] = HostId::CLIENTS;
        let hosts = vec![cluster.connect(one)?, cluster.connect(two)?];
        // This thread also sends requests to the nodes, so move it into the network namespace of
        // the control host, whose links have no faults. Threads spawned later inherit the
        // namespace.
        cluster.connect(HostId::CONTROL)?.enter()?;
        let mut load = Load::new(servers(cluster.running()), args);
        load.start(args.clients, hosts, seed)?;
        Ok(Run {
            load,
            cluster,
            next_program: program,
            links,
            has_images,
            disturbed: BTreeMap::new(),
            replacement: None,
            requests: Vec::new(),
            seed,
            only: args.kinds(),
            clock: Clock::monotonic(),
            signals,
            logs,
            faults: 0,
            _scratch: scratch,
        })
    }

    /// Prints a line with the time.
    pub fn report(&self, text: fmt::Arguments<'_>) {
        let seconds = self.clock.now().since(Time::ZERO).as_secs_f64();
        println!("{seconds:7.1} s  {text}");
    }

    /// Waits.
    ///
    /// # Errors
    /// If a signal arrives.
    pub fn wait(&self, time: Duration) -> anyhow::Result<()> {
        match self.signals.recv_timeout(time) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            _ => Err(Interrupted.into()),
        }
    }

    /// Runs rounds of faults for about `time`, and waits for the cluster to recover after each
    /// round.
    pub fn rounds(&mut self, time: Duration) -> anyhow::Result<()> {
        self.recover()?;
        let end = self.clock.now() + time;
        for number in 1.. {
            if self.clock.now() >= end {
                break;
            }
            let nodes = self.cluster.running().count();
            let minority = plan::minority_round(self.seed, number, &self.only, nodes);
            if number % 2 == 0 && !minority.is_empty() {
                self.carry_out(minority, Run::disturb_minority)?
            } else {
                self.round(number, &self.only.clone())?
            }
        }
        Ok(())
    }

    /// Runs one round: injects faults of the given `kinds` for a few seconds, and then waits for
    /// the cluster to recover.
    pub fn round(&mut self, number: u64, kinds: &[Kind]) -> anyhow::Result<()> {
        self.carry_out(plan::round(self.seed, number, kinds), Run::disturb)
    }

    fn carry_out(
        &mut self,
        mut faults: Vec<Fault>,
        disturb: fn(&mut Run, &[Fault]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.next_round();
        if !self.has_images {
            faults.iter_mut().for_each(Fault::spare_the_disk);
        }
        disturb(self, &faults)?;
        self.recover()?;
        self.load.check_previous()
    }

    /// Gives the clients new keys.
    pub fn next_round(&mut self) {
        self.load.next_round(servers(self.cluster.running()));
    }

    /// Begins and ends each fault at its time.
    fn disturb(&mut self, faults: &[Fault]) -> anyhow::Result<()> {
        let first = self.faults;
        self.faults += faults.len();
        let begins = faults
            .iter()
            .enumerate()
            .map(|(at, fault)| (fault.from, at, true));
        let ends = faults
            .iter()
            .enumerate()
            .map(|(at, fault)| (fault.to, at, false));
        let mut events: Vec<_> = begins.chain(ends).collect();
        events.sort_unstable();
        let start = self.clock.now();
        for (time, at, begins) in events {
            self.wait((start + time).since(self.clock.now()))?;
            self.cluster.check_processes()?;
            if begins {
                self.begin(first + at, &faults[at])?;
            } else {
                self.end_fault(first + at, &faults[at])?;
            }
        }
        Ok(())
    }

    /// Injects `faults` into a minority of the nodes, and keeps the faults active until the healthy
    /// majority has shown that it can serve the clients.
    fn disturb_minority(&mut self, faults: &[Fault]) -> anyhow::Result<()> {
        let numbered: Vec<(&Fault, usize)> = faults.iter().zip(self.faults..).collect();
        self.faults += faults.len();
        self.report(format_args!(
            "these faults last until the others have served"
        ));
        let mut healthy: BTreeSet<u8> = self.cluster.running().collect();
        for (fault, number) in &numbered {
            if let Some(victim) = self.begin(*number, fault)? {
                healthy.remove(&victim);
            }
        }
        // If the leader's links are throttled, even healthy followers can take arbitrarily long to
        // catch up. So with a throttling fault, check only that the clients are served.
        if faults.iter().any(|fault| fault.kind == Kind::Narrow) {
            healthy.clear();
        }
        let lasts = faults.iter().map(|fault| fault.to - fault.from).max();
        self.wait(lasts.unwrap_or_default())?;
        self.demand_progress(&healthy)?;
        let mut numbered = numbered.into_iter();
        numbered.try_for_each(|(fault, number)| self.end_fault(number, fault))
    }

    /// Injects a fault, and returns the node that it targets. Skips the fault and returns `None` if
    /// there is no suitable node that is free of other faults.
    fn begin(&mut self, number: usize, fault: &Fault) -> anyhow::Result<Option<u8>> {
        let disturbed: BTreeSet<u8> = self.disturbed.values().flatten().copied().collect();
        let free: Vec<u8> = self
            .cluster
            .running()
            .filter(|id| !disturbed.contains(id))
            .collect();
        let Some(victim) = self.victim(fault.victim, &free) else {
            return Ok(None);
        };
        let lasts = fault.to - fault.from;
        let mut concerned = vec![victim];
        let mut details = match fault.victim {
            Victim::Leader => format!("node {victim}, the leader"),
            Victim::Member(_) => format!("node {victim}"),
        };
        match fault.kind {
            Kind::Kill => self.cluster.kill(victim)?,
            Kind::KillAll => {
                free.iter().try_for_each(|id| self.cluster.kill(*id))?;
                details = format!("nodes {free:?}");
                concerned = free;
            }
            Kind::Power => {
                self.cluster.kill(victim)?;
                self.cluster.disk(victim, false)?.lose_power()?;
            }
            Kind::Off => {
                self.cluster.set_power(victim, false)?;
                self.cluster.kill(victim)?;
                self.cluster.disk(victim, false)?.lose_power()?;
            }
            Kind::Narrow => {
                let narrow = plan::narrow(fault.seed);
                self.links().narrow(number, HostId(victim), narrow);
                details += &format!(", {narrow}");
                concerned = Vec::new();
            }
            Kind::Damage => {
                let reader = free.iter().copied().find(|id| *id != victim);
                self.damage(victim, reader, fault.seed)?;
            }
            Kind::Pause => self.cluster.signal(victim, Signal::STOP)?,
            Kind::Isolate | Kind::Deaf | Kind::Mute => {
                let victim = [HostId(victim)];
                let others: Vec<HostId> = self.hosts().filter(|id| *id != victim[0]).collect();
                let mut links = self.links();
                if fault.kind != Kind::Mute {
                    links.cut(number, &others, &victim);
                }
                if fault.kind != Kind::Deaf {
                    links.cut(number, &victim, &others);
                }
                drop(links);
                concerned = Vec::new();
            }
            Kind::Split => {
                let mut rng = Rng::with_seed(fault.seed);
                let mut hosts: Vec<HostId> = self.hosts().collect();
                rng.shuffle(&mut hosts);
                let (one, other) = hosts.split_at(rng.usize(1..hosts.len()));
                let mut links = self.links();
                links.cut(number, one, other);
                links.cut(number, other, one);
                drop(links);
                details = format!("hosts {one:?} and {other:?}");
                concerned = Vec::new();
            }
            Kind::Weather => {
                let link_faults = plan::link_faults(fault.seed);
                self.links().disturb(number, link_faults);
                details = link_faults.to_string();
                concerned = Vec::new();
            }
            Kind::Full => self
                .cluster
                .disk(victim, true)?
                .fill(fault.seed % 100_000)?,
            Kind::Stuck => self.cluster.disk(victim, false)?.stall(Stall::Stuck)?,
            Kind::Slow => self.cluster.disk(victim, false)?.stall(Stall::Slow)?,
            Kind::Replace => {
                concerned = Vec::new();
                if self.replacement.is_none() {
                    self.replacement = Replacement::start(&mut self.cluster, victim)?;
                }
                if let Some(replacement) = &self.replacement {
                    details += &format!(" by node {}", replacement.new_node());
                }
            }
            Kind::Transfer => {
                concerned = Vec::new();
                self.spawn_request(move |kv| drop(kv.client().transfer_leadership(victim.into())))?;
            }
            Kind::Snapshot => {
                concerned = Vec::new();
                details = "all nodes".into();
                for id in free {
                    self.spawn_request(move |kv| drop(kv.client().snapshot(id.into())))?;
                }
            }
        }
        self.disturbed.insert(number, concerned);
        let kind = format!("{:?}", fault.kind).to_lowercase();
        self.report(format_args!(
            "{kind} for {:.1} s: {details}",
            lasts.as_secs_f64()
        ));
        Ok(Some(victim))
    }

    /// Corrupts the files of node `victim`, and tries to make that node read the corrupt data. To
    /// do so, it lets node `reader` fall behind and makes `victim` the leader, which must then send
    /// its snapshot to `reader`. Other active faults may prevent this.
    fn damage(&mut self, victim: u8, reader: Option<u8>, seed: u64) -> anyhow::Result<()> {
        reader.map_or(Ok(()), |id| self.cluster.kill(id))?;
        self.wait(UNTIL_FORGOTTEN)?;
        let kv = self.client(Duration::from_secs(2))?;
        let _ = kv.client().snapshot(victim.into());
        // Restart the victim, so that the compacted entries are available only from its snapshot.
        self.cluster.kill(victim)?;
        self.cluster.start(victim)?;
        // Corrupt the files only if the node answers a request. A node that does not answer may
        // still be starting up and loading those files.
        let has_started = kv.client().snapshot(victim.into()).is_ok();
        let _ = kv.client().transfer_leadership(victim.into());
        if has_started {
            self.cluster.damage(victim, seed)?;
        }
        reader.map_or(Ok(()), |id| self.cluster.start(id))
    }

    fn end_fault(&mut self, number: usize, fault: &Fault) -> anyhow::Result<()> {
        let Some(nodes) = self.disturbed.remove(&number) else {
            return Ok(());
        };
        self.links().repair(number);
        for id in nodes {
            match fault.kind {
                Kind::Kill | Kind::KillAll | Kind::Power => self.cluster.start(id)?,
                Kind::Off => {
                    self.cluster.set_power(id, true)?;
                    self.cluster.start(id)?;
                }
                Kind::Damage => self.cluster.undo_damage(id)?,
                Kind::Pause => self.cluster.signal(id, Signal::CONT)?,
                Kind::Full => self.cluster.disk(id, true)?.free()?,
                Kind::Stuck | Kind::Slow => self.cluster.disk(id, false)?.resume(),
                _ => {}
            }
        }
        Ok(())
    }

    /// Picks a fault's target from `free`, the nodes that no other fault has reserved.
    fn victim(&self, victim: Victim, free: &[u8]) -> Option<u8> {
        match victim {
            Victim::Member(place) if !free.is_empty() => Some(free[place % free.len()]),
            Victim::Member(_) => None,
            Victim::Leader => {
                let statuses = self.cluster.statuses();
                let leader = leader(statuses.values().flatten())?;
                free.contains(&leader).then_some(leader)
            }
        }
    }

    /// All hosts with nodes or clients.
    fn hosts(&self) -> impl Iterator<Item = HostId> + '_ {
        self.cluster.running().map(HostId).chain(HostId::CLIENTS)
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `request` with a new client on a background thread. The request is allowed to fail.
    fn spawn_request(
        &mut self,
        request: impl FnOnce(&KvClient) + Send + 'static,
    ) -> anyhow::Result<()> {
        let kv = self.client(Duration::from_secs(3))?;
        let thread = thread::Builder::new().name("errand".into());
        self.requests.push(thread.spawn(move || request(&kv))?);
        Ok(())
    }

    /// Creates a client of all running nodes.
    pub(super) fn client(&self, timeout: Duration) -> anyhow::Result<KvClient> {
        let mut config = ClientConfig::new(CLUSTER, servers(self.cluster.running()));
        config.insecure = true;
        config.timeout = timeout;
        Ok(KvClient::connect(config)?)
    }

    /// Reads everything from every node, and checks all histories and traces.
    pub fn final_checks(&mut self) -> anyhow::Result<()> {
        self.load.stop()?;
        self.recover()?;
        for id in self.cluster.running() {
            let server = servers([id]).into_iter().next().context("one server")?;
            self.load.read_all(id, server)?;
        }
        self.load.check_all()?;
        for id in self.cluster.running().collect::<Vec<_>>() {
            self.cluster.stop(id)?;
        }
        let traces = self.cluster.traces();
        if !traces.is_empty() {
            self.report(format_args!(
                "checking the traces, which takes as long as the run"
            ));
            match trace::check_files(&traces) {
                Ok(summary) => println!("{summary}"),
                Err(wrong) => bail!("the traces break the specification: {wrong}"),
            }
        }
        Ok(())
    }

    /// Shuts down the clients and the cluster, and prints the result. Keeps the nodes' logs and
    /// data if the test has failed.
    pub fn end(self, result: anyhow::Result<()>) -> anyhow::Result<()> {
        let counts = self.load.counts();
        let (faults, logs) = (self.faults, self.logs.clone());
        let failed = matches!(&result, Err(error) if !error.is::<Interrupted>());
        if failed {
            self.cluster.keep_data();
        }
        drop(self);
        for (kind, times) in &counts.failed {
            println!("{times:9} operations: {kind}");
        }
        println!(
            "{:9} operations with a reply, {faults} faults",
            counts.answered
        );
        if failed {
            println!("Logs and data of the nodes: {}", logs.display())
        } else {
            fs::remove_dir_all(&logs)?
        }
        result?;
        println!("All replies are linearizable, and all nodes have the same state.");
        Ok(())
    }
}

/// Returns a channel that reports the first SIGINT, SIGTERM or SIGHUP. A second signal exits this
/// process immediately, which also terminates its children.
fn listen() -> anyhow::Result<Receiver<()>> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP])?;
    let (stop, stopped) = crossbeam_channel::unbounded();
    thread::Builder::new()
        .name("signals".into())
        .spawn(move || {
            let mut arrived = signals.forever();
            if arrived.next().is_some() {
                let _ = stop.send(());
            }
            if arrived.next().is_some() {
                low_level::exit(1);
            }
        })
        .context("cannot start a thread for signals")?;
    Ok(stopped)
}
