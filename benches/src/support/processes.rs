//! Child processes that are one node each: this benchmark again, or another program.
//!
//! A child gets its description as an argument, reads orders from its standard input, and writes
//! reports to its standard output. All of them are JSON, one value a line.

use std::io::{self, BufRead, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::thread::{Builder, JoinHandle};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The first argument of a child. The second is its description. In a test program, the first one
/// selects the test of this name, which must run the child.
const CHILD: &str = "child_process";

/// A signal of Unix.
#[derive(Clone, Copy)]
pub(crate) enum Signal {
    Kill,
    Terminate,
    Stop,
    Continue,
}

/// Fails on a system without these signals.
pub(crate) fn check_signals() -> Result<(), String> {
    if cfg!(unix) {
        Ok(())
    } else {
        Err("failovers need the signals of Unix".into())
    }
}

#[cfg(unix)]
fn send(child: &Child, signal: Signal) -> Result<(), String> {
    use rustix::process::{self, Pid, kill_process};
    let signal = match signal {
        Signal::Kill => process::Signal::KILL,
        Signal::Terminate => process::Signal::TERM,
        Signal::Stop => process::Signal::STOP,
        Signal::Continue => process::Signal::CONT,
    };
    let sent = kill_process(Pid::from_child(child), signal);
    sent.map_err(|why| format!("cannot send a signal to a node: {why}"))
}

#[cfg(not(unix))]
fn send(_: &Child, _: Signal) -> Result<(), String> {
    check_signals()
}

/// A child, as its parent sees it. Dropping it ends the process.
pub(crate) struct Process {
    child: Child,
    /// The pipe for orders, and the thread that reads the reports. `None` after the end.
    pipes: Option<(ChildStdin, JoinHandle<()>)>,
}

/// Runs this program as a child with this description.
pub(crate) fn child_command(description: &impl Serialize) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("the path of this program"));
    command.args([CHILD, &json(description)]);
    command
}

impl Process {
    /// Starts this program as a child, as [`run`](Process::run) does.
    pub(crate) fn start<R: DeserializeOwned>(
        description: &impl Serialize,
        on_report: impl FnMut(R) + Send + 'static,
    ) -> Process {
        Process::run(child_command(description), on_report).expect("a process")
    }

    /// Starts a child, and a thread that passes each of its reports to `on_report`. It skips all
    /// other lines.
    pub(crate) fn run<R: DeserializeOwned>(
        mut command: Command,
        on_report: impl FnMut(R) + Send + 'static,
    ) -> Result<Process, String> {
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let program = command.get_program().display();
        let mut child = started.map_err(|why| format!("cannot start {program}: {why}"))?;
        let orders = child.stdin.take().expect("a pipe");
        let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let lines = lines.map_while(Result::ok);
        let reports = lines.filter_map(|line| serde_json::from_str(&line).ok());
        let reader = spawn("reports", move || reports.for_each(on_report));
        let pipes = Some((orders, reader));
        Ok(Process { child, pipes })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends an order. A child that has ended misses it.
    pub(crate) fn order(&mut self, order: &impl Serialize) {
        if let Some((orders, _)) = &mut self.pipes {
            let _ = writeln!(orders, "{}", json(order));
        }
    }

    /// Sends a signal, and does not wait.
    pub(crate) fn signal(&mut self, signal: Signal) -> Result<(), String> {
        // The id of a process that has ended may belong to another.
        if let Some(status) = self.ended() {
            return Err(format!("the process of a node has ended: {status}"));
        }
        send(&self.child, signal)
    }

    /// How the child ended. `None` while it runs.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Kills the child. Waits until it has released its socket and its files, and until all its
    /// reports are passed on.
    pub(crate) fn end(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if let Some((orders, reader)) = self.pipes.take() {
            drop(orders);
            let _ = reader.join();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

/// The description with which this process was started. `None` if it is not a child.
pub(crate) fn description<T: DeserializeOwned>() -> Option<T> {
    let mut arguments = std::env::args().skip(1);
    arguments.next().filter(|first| first == CHILD)?;
    let description = arguments.next().expect("a description");
    // A test program may have begun a line.
    let _ = writeln!(io::stdout());
    Some(serde_json::from_str(&description).expect("a valid description"))
}

/// The orders for this child. They end when its parent ends, for any reason.
pub(crate) fn orders<T: DeserializeOwned>() -> impl Iterator<Item = T> {
    let lines = io::stdin().lines().map_while(Result::ok);
    lines.map(|line| serde_json::from_str(&line).expect("an order"))
}

/// Sends a report to the parent of this child.
pub(crate) fn report(report: &impl Serialize) {
    // It fails if the parent has ended, and then this process ends, too.
    let _ = writeln!(io::stdout(), "{}", json(report));
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("a value as JSON")
}

/// Addresses on loopback that are free for UDP and TCP. The system chooses its own ports from a
/// higher range, so these stay free while a node restarts.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<SocketAddr>, String> {
    let ports = fastrand::u16(20_000..31_000)..32_768;
    let addresses = ports.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let is_free = |at: &SocketAddr| UdpSocket::bind(at).is_ok() && TcpListener::bind(at).is_ok();
    let free: Vec<SocketAddr> = addresses.filter(is_free).take(count).collect();
    if free.len() < count {
        return Err("too few ports of 127.0.0.1 are free".into());
    }
    Ok(free)
}

/// Starts a thread of this name.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    let thread = Builder::new().name(name.into()).spawn(run);
    thread.expect("a thread")
}
