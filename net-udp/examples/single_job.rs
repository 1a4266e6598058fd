//! Uses leader election to run a job on only one of three processes. The leader's term serves as a
//! fencing token, so that writes from a deposed leader can be rejected.
//!
//! `cargo run -p biglock-udp --example single_job` starts three processes and kills two of them.
//!
//! To run the processes yourself, create each one's data directory once: `single_job init 1 data/1`
//!
//! Create one key file for all of them with `biglock keygen job.keys`. Then start each with its ID,
//! data directory and all three addresses:
//! `JOB_KEYS=job.keys single_job 1 data/1 127.0.0.1:4001 127.0.0.1:4002 127.0.0.1:4003`

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{self, Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{env, fs, thread};

use biglock::{Config, ConfirmError, DiskStorage, Node, NodeId, Term, WaitError};
use biglock_udp::{Keys, UdpConfig, UdpTransport};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The cluster number, which separates clusters that share a network.
const CLUSTER: u64 = 1;

const USAGE: &str = "usage: single_job [init ID DIR | ID DIR ADDRESS ADDRESS ADDRESS], with \
                     ID 1 to 3, and the path of a key file in JOB_KEYS";

/// The time between two steps of the job.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs the job whenever this node leads.
fn serve(node: &Node) -> Result {
    // The fencing token (the leader's term) of the running job, or `None` while the job is stopped.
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
            // Do one step of the job. This process could stall here while another becomes leader,
            // so each write carries the fencing token, and the receiver rejects stale tokens.
            writeln!(io::stdout(), "writes {}", token.0)?;
        }
        // Sleep until the next step, but wake up early if the leadership changes.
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
    /// Accepts a write unless a higher fencing token, from a newer leader, has already been seen.
    fn accepts(&mut self, token: u64) -> bool {
        self.highest_token = self.highest_token.max(token);
        token == self.highest_token
    }
}

fn bind(id: u64, address: &str) -> Result<UdpTransport> {
    let mut config = UdpConfig::new(NodeId(id), CLUSTER, address.parse()?);
    config.keys = Some(Keys::read(env::var_os("JOB_KEYS").ok_or(USAGE)?)?);
    Ok(UdpTransport::bind(config)?)
}

/// Creates a node's data directory. This is a step of its own, so that a node whose volume is
/// missing fails to start instead of starting empty.
fn create(id: u64, dir: &Path) -> Result {
    DiskStorage::create(dir, id)?;
    Ok(())
}

fn run_node(id: u64, dir: &str, transport: UdpTransport, addresses: &[&str]) -> Result {
    let mut peers = BTreeMap::new();
    for (peer, address) in (1..).zip(addresses) {
        peers.insert(NodeId(peer), address.parse()?);
    }
    // Store the term on disk, so that fencing tokens keep increasing across restarts. The job needs
    // no replicated state, so the state machine is `()`.
    let (config, storage) = (Config::new(id, 1..=3), DiskStorage::open(dir, id)?);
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
            let dir = env::temp_dir().join(format!("biglock-single-job-{}", process::id()));
            fs::create_dir(&dir)?;
            let result = demonstrate(&dir);
            fs::remove_dir_all(&dir)?;
            result
        }
        ["init", id, dir] => create(id.parse()?, Path::new(dir)),
        ["--child", id, dir] => run_child(id.parse()?, dir),
        [id @ ("1" | "2" | "3"), dir, first, second, third] => {
            let (id, addresses) = (id.parse()?, [first, second, third]);
            run_node(id, dir, bind(id, addresses[id as usize - 1])?, &addresses)
        }
        _ => Err(USAGE.into()),
    }
}

// The code below only drives the demonstration: it starts three child processes and kills two.

/// Runs a node as a child of the demonstration. It binds a free port, prints its address for the
/// parent, and reads the addresses of all three nodes from standard input.
fn run_child(id: u64, dir: &str) -> Result {
    let transport = bind(id, "127.0.0.1:0")?;
    println!("{}", transport.local_addr());
    let mut addresses = String::new();
    io::stdin().read_line(&mut addresses)?;
    thread::Builder::new().name("parent".into()).spawn(|| {
        // Exit when standard input closes, which means that the parent process is gone.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        process::exit(1);
    })?;
    run_node(
        id,
        dir,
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

/// The child processes by node ID, and the simulated database that receives their writes.
struct Demo {
    processes: BTreeMap<u64, Process>,
    lines: Receiver<(u64, String)>,
    resource: Resource,
}

impl Demo {
    fn start(dir: &Path) -> Result<Demo> {
        let key_file = dir.join("keys");
        Keys::create(&key_file)?;
        let (sender, lines) = mpsc::channel();
        let (mut processes, mut addresses) = (BTreeMap::new(), Vec::new());
        for id in 1..=3 {
            create(id, &dir.join(id.to_string()))?;
            let mut command = Command::new(env::current_exe()?);
            command.args(["--child", &id.to_string()]);
            command.arg(dir.join(id.to_string()));
            command.env("JOB_KEYS", &key_file);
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

    /// Prints the processes' actions until a process that is still alive reports the action
    /// `awaited` ("writes" or "stops") with the newest token. Returns that process's node ID.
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

    /// Waits for three accepted writes, and returns the ID of the node that made the last one.
    fn watch_job(&mut self) -> Result<u64> {
        (0..3).try_fold(0, |_, _| self.until("writes"))
    }
}

fn demonstrate(dir: &Path) -> Result {
    let mut demo = Demo::start(dir)?;
    let first = demo.watch_job()?;
    println!("killing process {first}: another one continues, with a higher token");
    demo.processes.remove(&first);
    let second = demo.watch_job()?;
    println!("killing the last follower: process {second} has no majority");
    demo.processes.retain(|id, _| *id == second);
    demo.until("stops")?;
    Ok(())
}
