//! One of three processes runs a job, and stops it when its leadership ends.
//!
//! `cargo run -p biglock-udp --example single_job` starts three processes and kills two of them.
//!
//! To run the processes yourself, start each with its id, its folder and all three addresses:
//! `single_job 1 data/1 127.0.0.1:4001 127.0.0.1:4002 127.0.0.1:4003`

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{self, Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{env, fs, thread};

use biglock::{Config, ConfirmError, DiskStorage, Node, NodeId, Term, WaitError};
use biglock_udp::{UdpConfig, UdpTransport};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The cluster number, which separates clusters that share a network.
const CLUSTER: u64 = 1;

/// The time between two steps of the job.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs the job whenever this node leads.
fn serve(node: &Node) -> Result {
    // The token with which the job runs.
    let mut running: Option<Term> = None;
    loop {
        let seen = node.leadership();
        // `is_leader` is not enough: it stays true for a while after another node was elected.
        let token = match node.confirm_leadership() {
            Ok(token) => Some(token),
            Err(ConfirmError::Stopped(why)) => return Err(why.into()),
            Err(_) => None,
        };
        if let Some(ended) = running.filter(|_| running != token) {
            writeln!(io::stdout(), "stops {}", ended.0)?;
        }
        running = token;
        if let Some(token) = token {
            // One step of the job. The process may stall right here until another one leads, so
            // each write carries the token, and its receiver refuses an outdated one.
            writeln!(io::stdout(), "writes {}", token.0)?;
        }
        // Ends at once if the leadership has changed.
        match node.wait_for_change(seen, Some(PAUSE)) {
            Ok(_) | Err(WaitError::TimedOut) => {}
            Err(why) => return Err(why.into()),
        }
    }
}

/// The system that the job writes to, such as a database.
#[derive(Default)]
struct Resource {
    highest_token: u64,
}

impl Resource {
    /// Accepts a write unless a later leader has written.
    fn accepts(&mut self, token: u64) -> bool {
        self.highest_token = self.highest_token.max(token);
        token == self.highest_token
    }
}

fn bind(id: u64, address: &str) -> Result<UdpTransport> {
    let config = UdpConfig::new(NodeId(id), CLUSTER, address.parse()?);
    Ok(UdpTransport::bind(config)?)
}

fn run_node(id: u64, folder: &str, transport: UdpTransport, addresses: &[&str]) -> Result {
    let mut peers = BTreeMap::new();
    for (peer, address) in (1..).zip(addresses) {
        peers.insert(NodeId(peer), address.parse()?);
    }
    // The term is on disk, so tokens also increase after a restart. The job needs no state.
    let (config, storage) = (Config::new(id, 1..=3), DiskStorage::open(folder, id)?);
    serve(&Node::start(
        config,
        storage,
        transport.with_peers(peers),
        (),
    )?)
}

fn main() -> Result {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] => {
            let folder = env::temp_dir().join(format!("biglock-single-job-{}", process::id()));
            fs::create_dir(&folder)?;
            let result = demonstrate(&folder);
            fs::remove_dir_all(&folder)?;
            result
        }
        ["--child", id, folder] => run_child(id.parse()?, folder),
        [id @ ("1" | "2" | "3"), folder, first, second, third] => {
            let (id, addresses) = (id.parse()?, [first, second, third]);
            run_node(
                id,
                folder,
                bind(id, addresses[id as usize - 1])?,
                &addresses,
            )
        }
        _ => Err("usage: single_job [ID FOLDER ADDRESS ADDRESS ADDRESS], with ID 1 to 3".into()),
    }
}

// The rest is the demonstration.

/// Reports a free port to the parent, which replies with the addresses of all three.
fn run_child(id: u64, folder: &str) -> Result {
    let transport = bind(id, "127.0.0.1:0")?;
    println!("{}", transport.local_addr());
    let mut addresses = String::new();
    io::stdin().read_line(&mut addresses)?;
    thread::Builder::new().name("parent".into()).spawn(|| {
        // The input ends with the parent.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        process::exit(1);
    })?;
    run_node(
        id,
        folder,
        transport,
        &Vec::from_iter(addresses.split_whitespace()),
    )
}

/// A process, which is killed when this value is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The processes by their ids, and the resource that receives their output.
struct Demo {
    processes: BTreeMap<u64, Process>,
    lines: Receiver<(u64, String)>,
    resource: Resource,
}

impl Demo {
    fn start(folder: &Path) -> Result<Demo> {
        let (sender, lines) = mpsc::channel();
        let (mut processes, mut addresses) = (BTreeMap::new(), Vec::new());
        for id in 1..=3 {
            let mut command = Command::new(env::current_exe()?);
            command.args(["--child", &id.to_string()]);
            command.arg(folder.join(id.to_string()));
            let mut child = Process(
                command
                    .stdin(Stdio::piped())
                    .stdout(Stdio::piped())
                    .spawn()?,
            );
            let mut output = BufReader::new(child.0.stdout.take().ok_or("no output")?).lines();
            addresses.push(output.next().ok_or("a process did not start")??);
            let sender = sender.clone();
            let mut output = output.map_while(io::Result::ok);
            let forward = move || output.try_for_each(|line| sender.send((id, line)));
            thread::Builder::new()
                .name("output".into())
                .spawn(forward)?;
            processes.insert(id, child);
        }
        for Process(child) in processes.values_mut() {
            writeln!(
                child.stdin.as_mut().ok_or("no input")?,
                "{}",
                addresses.join(" ")
            )?;
        }
        let resource = Resource::default();
        Ok(Demo {
            processes,
            lines,
            resource,
        })
    }

    /// Prints what the processes do, until a living one has done `awaited` with the latest token.
    /// Returns its id.
    fn until(&mut self, awaited: &str) -> Result<u64> {
        for _ in 0..300 {
            let (id, line) = self.lines.recv_timeout(Duration::from_secs(30))?;
            let (action, token) = line.split_once(' ').ok_or("a line without a token")?;
            let is_latest = self.resource.accepts(token.parse()?);
            match (action, is_latest) {
                ("stops", _) => println!("process {id} stops the job"),
                (_, true) => println!("process {id} writes with token {token}"),
                (_, false) => println!("process {id} writes with token {token}: refused"),
            }
            if action == awaited && is_latest && self.processes.contains_key(&id) {
                return Ok(id);
            }
        }
        Err(format!("no process {awaited}").into())
    }

    /// Waits for three writes, and returns the process of the last one.
    fn watch_job(&mut self) -> Result<u64> {
        (0..3).try_fold(0, |_, _| self.until("writes"))
    }
}

fn demonstrate(folder: &Path) -> Result {
    let mut demo = Demo::start(folder)?;
    let first = demo.watch_job()?;
    println!("killing process {first}: another one continues, with a higher token");
    demo.processes.remove(&first);
    let second = demo.watch_job()?;
    println!("killing the last follower: process {second} has no majority");
    demo.processes.retain(|id, _| *id == second);
    demo.until("stops")?;
    Ok(())
}
