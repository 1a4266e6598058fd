//! Measures the SQLite example's throughput, its restart time, and the memory that a follower needs
//! to catch up. Run `cargo bench -- throughput` for the throughput alone, or `cargo bench -- size`
//! for the restart time and the memory.

#[path = "../tests/processes/mod.rs"]
mod processes;

use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, Instant};

use biglock::{
    Applied, BoxError, Bytes, Change, Config, DiskStorage, LocalNetwork, Node, NodeId,
    RestoreError, StateMachine,
};
use notes::{Notes, Reader};
use processes::{Process, client, free_addresses};
use rusqlite::Connection;

const IN_FLIGHT: usize = 256;
const MIB: usize = 1 << 20;
const LARGE_NOTE: usize = 16 << 10;
const TIMEOUT: Duration = Duration::from_secs(300);

fn main() -> Result<(), BoxError> {
    let filter = std::env::args().skip(1).find(|word| !word.starts_with('-'));
    let runs = |name| filter.as_deref().is_none_or(|filter| filter == name);
    if runs("throughput") {
        throughput()?;
    }
    if runs("size") {
        restarts(tempfile::tempdir()?.path(), 10)?;
        let dir = tempfile::tempdir()?;
        restarts(dir.path(), 1024)?;
        catch_up(dir.path())?;
    }
    Ok(())
}

/// Starts a single-node cluster in `dir`, with the same directory layout as the `notes` binary.
fn start(dir: &Path, state: impl StateMachine + 'static) -> Result<Node, BoxError> {
    let log = dir.join("log");
    if !log.exists() {
        DiskStorage::create(&log, 1)?;
    }
    let storage = DiskStorage::open(log, 1)?;
    let transport = LocalNetwork::new().transport(1);
    Ok(Node::start(Config::new(1, [1]), storage, transport, state)?)
}

fn open(dir: &Path) -> Result<Notes, BoxError> {
    Ok(Notes::open(&dir.join("notes.sqlite"))?)
}

/// Adds notes of `length` bytes until `more(count)` returns false, where `count` is the number of
/// notes proposed so far. Returns the final count.
fn add(node: &Node, length: usize, more: impl Fn(usize) -> bool) -> Result<usize, BoxError> {
    node.wait_for_leader(TIMEOUT)?;
    let (text, mut waiting, mut count) = (Bytes::from(vec![b'x'; length]), VecDeque::new(), 0);
    loop {
        while waiting.len() < IN_FLIGHT && more(count) {
            waiting.push_back(node.propose(text.clone())?);
            count += 1;
        }
        match waiting.pop_front() {
            Some(proposal) => proposal.wait()?,
            None => return Ok(count),
        };
    }
}

/// The baseline state machine, which commits and fsyncs one SQLite transaction per command.
struct OneByOne(Connection);

impl StateMachine for OneByOne {
    fn apply(&mut self, _: Applied, text: &[u8]) -> Bytes {
        let insert = self.0.prepare_cached("INSERT INTO notes (text) VALUES (?)");
        insert.unwrap().insert([text]).unwrap().to_string().into()
    }

    fn snapshot(&mut self) -> Bytes {
        unreachable!("the run is too short for a snapshot")
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Err(RestoreError::new("the baseline has no snapshots"))
    }
}

/// Measures throughput in commands per second, with 100-byte commands. Returns the median of five
/// one-second runs.
fn rate<M: StateMachine + 'static>(
    state: impl Fn(&Path) -> Result<M, BoxError>,
) -> Result<f64, BoxError> {
    let mut rates = Vec::new();
    for _ in 0..5 {
        let dir = tempfile::tempdir()?;
        let node = start(dir.path(), state(dir.path())?)?;
        node.wait_for_leader(TIMEOUT)?;
        let began = Instant::now();
        let count = add(&node, 100, |_| began.elapsed().as_secs() < 1)?;
        rates.push(count as f64 / began.elapsed().as_secs_f64());
    }
    rates.sort_by(f64::total_cmp);
    Ok(rates[2])
}

fn throughput() -> Result<(), BoxError> {
    let baseline = rate(|dir| {
        drop(open(dir)?);
        let database = Connection::open(dir.join("notes.sqlite"))?;
        database.pragma_update(None, "synchronous", "FULL")?;
        Ok(OneByOne(database))
    })?;
    println!("a synced transaction per command: {baseline:.0} commands/s");
    for (kind, synchronous) in [("a synced", "FULL"), ("an unsynced", "NORMAL")] {
        let rate = rate(|dir| {
            let notes = open(dir)?;
            notes.set("synchronous", synchronous)?;
            Ok(notes)
        })?;
        let factor = rate / baseline;
        println!("{kind} transaction per batch: {rate:.0} commands/s, {factor:.1} times as many");
    }
    Ok(())
}

/// Fills a node with `mebibytes` MiB of notes. Then measures its restart time, both before and
/// after taking a snapshot.
fn restarts(dir: &Path, mebibytes: usize) -> Result<(), BoxError> {
    let mut node = start(dir, open(dir)?)?;
    add(&node, LARGE_NOTE, |count| {
        count * LARGE_NOTE < mebibytes * MIB
    })?;
    for _ in 0..2 {
        let mut times = Vec::new();
        for _ in 0..5 {
            drop(node);
            let began = Instant::now();
            node = start(dir, open(dir)?)?;
            let started = began.elapsed();
            node.wait_for_leader(TIMEOUT)?;
            node.read_barrier()?;
            times.push((began.elapsed(), started));
        }
        times.sort();
        let (status, (read, started)) = (node.status(), times[2]);
        let log = (status.applied_index - status.last_snapshot.index) as usize * LARGE_NOTE / MIB;
        println!(
            "restart with {mebibytes} MiB, {log} MiB of it after the snapshot: started after \
             {started:.1?}, first read after {read:.1?}"
        );
        node.snapshot()?;
    }
    Ok(())
}

/// Measures how long a new, empty node takes to catch up with the node whose data is in `dir`.
/// Each node runs in its own process, so that its peak memory can be measured too.
fn catch_up(dir: &Path) -> Result<(), BoxError> {
    let (nodes, empty) = (free_addresses(2), tempfile::tempdir()?);
    let leader = Process::start("node", &nodes[..1], 1, dir, 64 * MIB);
    let learner = Process::start("join", &nodes, 2, empty.path(), 64 * MIB);
    let (began, client) = (Instant::now(), client(&nodes, [1]));
    let (id, address) = (NodeId(2), nodes[1].to_string());
    client.change_members(Change::AddLearner { id, address })?;
    let count: i64 = str::from_utf8(&client.call("the last note")?)?.parse()?;
    let reader = Reader::open(&empty.path().join("notes.sqlite"))?;
    while reader.count()? < count {
        assert!(began.elapsed() < TIMEOUT, "node 2 does not catch up");
        std::thread::sleep(Duration::from_millis(50));
    }
    println!("a new node has caught up after {:.1?}", began.elapsed());
    for (name, process) in [("the new node", learner), ("the leader", leader)] {
        let status = std::fs::read_to_string(format!("/proc/{}/status", process.0.id()))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        println!("peak memory of {name}: {}", peak.unwrap_or("?").trim());
    }
    Ok(())
}
