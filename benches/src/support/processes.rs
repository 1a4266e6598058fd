//! Child processes that run this benchmark again, each as one node.
//!
//! A child gets its description as an argument, reads orders from its standard input, and writes
//! reports to its standard output. All of them are JSON, one value a line.

use std::io::{self, BufRead, BufReader, Write as _};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::thread::{Builder, JoinHandle};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The first argument of a child. The second is its description.
const CHILD: &str = "--child";

/// A child, as its parent sees it. Dropping it ends the process.
pub(crate) struct Process {
    child: Child,
    orders: ChildStdin,
}

impl Process {
    /// Starts a child, and a thread that passes each of its reports to `on_report`.
    pub(crate) fn start<R: DeserializeOwned>(
        description: &impl Serialize,
        on_report: impl FnMut(R) + Send + 'static,
    ) -> Process {
        let program = std::env::current_exe().expect("the path of this program");
        let mut child = Command::new(program)
            .args([CHILD, &json(description)])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a process");
        let orders = child.stdin.take().expect("a pipe");
        let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        // The last line of a process that was killed may be incomplete.
        let reports = lines.map_while(|line| serde_json::from_str(&line.ok()?).ok());
        spawn("reports", move || reports.for_each(on_report));
        Process { child, orders }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends an order. A child that has ended misses it.
    pub(crate) fn order(&mut self, order: &impl Serialize) {
        let _ = writeln!(self.orders, "{}", json(order));
    }

    /// Sends `SIGKILL`, and does not wait.
    pub(crate) fn kill(&mut self) -> io::Result<()> {
        self.child.kill()
    }

    /// Kills the child, and waits until it has released its socket and its files.
    pub(crate) fn end(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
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

/// Starts a thread of this name.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    let thread = Builder::new().name(name.into()).spawn(run);
    thread.expect("a thread")
}
