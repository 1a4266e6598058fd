//! Replaces a member with a new node while other faults are active, using the same commands as an
//! operator.

use std::process::{Command, Stdio};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use biglock::{Clock, Time};
use biglock_launcher::isolated_command;

use super::cluster::{Cluster, addresses};
use super::host::HostId;

/// The total time limit for `members add` and `members remove`. Failures are retried until then.
const LIMIT: Duration = Duration::from_secs(90);

/// A replacement that has begun.
pub struct Replacement {
    old: u8,
    new: u8,
    commands: JoinHandle<anyhow::Result<()>>,
}

impl Replacement {
    /// Starts a new node, and spawns a thread that adds the new node to the cluster and then
    /// removes node `old`. Returns `None` if all node IDs are used up.
    pub fn start(cluster: &mut Cluster, old: u8) -> anyhow::Result<Option<Replacement>> {
        let servers = addresses(cluster.running());
        let Some(new) = cluster.add()? else {
            return Ok(None);
        };
        let mut add = isolated_command(&cluster.program);
        let address = format!("{new}={}", HostId(new).node());
        add.args(["members", "--servers", &servers, "--timeout-ms", "10000"]);
        add.args(["add", &address]);
        let mut remove = isolated_command(&cluster.program);
        let servers = format!("{servers},{address}");
        remove.args(["members", "--servers", &servers, "--timeout-ms", "10000"]);
        remove.args(["remove", &old.to_string()]);
        let commands = move || {
            let clock = Clock::monotonic();
            for command in [&mut add, &mut remove] {
                while let Err(error) = run(command) {
                    if clock.now().since(Time::ZERO) > LIMIT {
                        return Err(error);
                    }
                }
            }
            Ok(())
        };
        let commands = thread::Builder::new()
            .name("replacement".into())
            .spawn(commands)
            .context("cannot start a thread")?;
        Ok(Some(Replacement { old, new, commands }))
    }

    /// The ID of the new node.
    pub fn new_node(&self) -> u8 {
        self.new
    }

    /// Whether the thread that runs `members add` and `members remove` has finished.
    pub fn has_ended(&self) -> bool {
        self.commands.is_finished()
    }

    /// Waits for the membership changes, and kills the old node if they succeeded.
    pub fn finish(self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let result = self.commands.join();
        let Ok(result) = result else {
            bail!("the thread that replaces a member panicked");
        };
        let (old, new) = (self.old, self.new);
        result.with_context(|| format!("cannot replace node {old} by node {new}"))?;
        cluster.retire(old)
    }
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.stdin(Stdio::null()).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", errors.trim());
    Ok(())
}
