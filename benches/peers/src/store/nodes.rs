//! The processes of one cluster, with their ports and files.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use biglock_benches::support::hosts::Hosts;
use biglock_benches::support::nodes::node_dir;
use biglock_launcher::{Ports, Process};
use tempfile::TempDir;

use super::Result;
use super::shares::in_own_session;

pub(super) const COUNT: usize = crate::NODES as usize;

/// The environment that all measured clusters run in.
pub(super) struct Site<'a> {
    pub(super) network: Hosts,
    pub(super) scratch: &'a Path,
    /// Whether each node gets its own [share](super::shares) of CPU time.
    pub(super) has_shares: bool,
}

/// Dropping this ends the processes, and then removes their files.
pub(super) struct Nodes {
    /// Each node's process, and the path of the file that captures its standard error.
    processes: Vec<(Process, PathBuf)>,
    dir: TempDir,
    _ports: Ports,
}

impl Nodes {
    /// Starts one process per node. `command` builds a node's command line from its zero-based
    /// index and its data directory.
    pub(super) fn start(
        site: &Site<'_>,
        ports: Ports,
        command: impl Fn(usize, &Path) -> Command,
    ) -> Result<Nodes> {
        let mut nodes = Nodes {
            processes: Vec::new(),
            dir: TempDir::new_in(site.scratch)?,
            _ports: ports,
        };
        for node in 0..COUNT {
            let data = node_dir(nodes.dir.path(), node);
            let (mut command, log) = (command(node, &data), data.with_extension("log"));
            if site.has_shares {
                command = in_own_session(&command);
            }
            command.stdout(Stdio::null()).stderr(File::create(&log)?);
            let process = site.network.visit(node, || Process::start(&mut command))?;
            nodes.processes.push((process, log));
        }
        Ok(nodes)
    }

    /// Fails if a node's process has exited.
    pub(super) fn check(&mut self) -> Result<()> {
        for (process, log) in &mut self.processes {
            if let Some(status) = process.ended() {
                let log = fs::read_to_string(log).unwrap_or_default();
                let last = log.lines().last().unwrap_or_default();
                return Err(format!("a node exited: {status}: {last}").into());
            }
        }
        Ok(())
    }

    /// The highest peak resident set size (RSS) of any node, in bytes. Available only on Linux.
    pub(super) fn peak_memory(&self) -> Option<u64> {
        let peak = |(process, _): &(Process, _)| {
            let status = fs::read_to_string(format!("/proc/{}/status", process.id())).ok()?;
            let kibibytes = status.split_once("VmHWM:")?.1.split_whitespace().next()?;
            Some(kibibytes.parse::<u64>().ok()? << 10)
        };
        self.processes.iter().filter_map(peak).max()
    }
}
