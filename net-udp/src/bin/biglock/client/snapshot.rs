//! `biglock snapshot`: asks one node, or every listed node, to take a snapshot now.

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use anyhow::Context;
use biglock::{Clock, Position};
use biglock_udp::Client;
use serde_json::json;

use super::cluster::Cluster;
use super::members::pause;
use crate::errors::{self, TooLate};
use crate::output::{note, print_report};
use crate::value_parsers::{self, Server};

/// Take a snapshot of a node's state now, so that it can compact its log.
#[derive(Debug, clap::Args)]
pub struct Snapshot {
    /// The node ID [default: every node in --servers]
    #[arg(value_parser = value_parsers::node_id)]
    id: Option<u64>,
    #[command(flatten)]
    pub(super) cluster: Cluster,
}

/// Runs `biglock snapshot`.
pub fn snapshot(args: &Snapshot) -> anyhow::Result<ExitCode> {
    let client = args.cluster.connect()?;
    let cluster = &args.cluster;
    let number = |Server { id, addr }| match id {
        Some(id) => Ok(id.0),
        None => (cluster.status(&addr, cluster.timeout()))
            .map(|(_, status)| status.id.0)
            .with_context(|| format!("cannot take a snapshot of the node at {addr}")),
    };
    let nodes: Vec<anyhow::Result<u64>> = match args.id {
        Some(id) => vec![Ok(id)],
        None => cluster.servers().into_iter().map(number).collect(),
    };
    // Continue after a failure, so that the other nodes take their snapshots even if one is down.
    let (mut lines, mut failed) = (Vec::new(), None);
    for node in nodes {
        let taken = node.and_then(|id| {
            let last = take(cluster, client.client(), id).map(|last| (id, last));
            last.with_context(|| format!("cannot take a snapshot of node {id}"))
        });
        let (id, last) = match taken {
            Ok(taken) => taken,
            Err(why) => {
                if let Some(earlier) = failed.replace(why) {
                    note(format_args!("{}", errors::with_causes(&earlier)));
                }
                continue;
            }
        };
        let (index, term) = (last.index, last.term);
        lines.push(if args.cluster.json {
            json!({ "node": id, "index": index, "term": term }).to_string()
        } else {
            format!("node {id}: to entry {index} of {term}")
        });
        // A person wants to see the progress, but a pipe must get the report in one write.
        if io::stdout().is_terminal() {
            print_lines(&mut lines)?;
        }
    }
    print_lines(&mut lines)?;
    failed.map_or(Ok(ExitCode::SUCCESS), Err)
}

/// Prints and removes the `lines`.
fn print_lines(lines: &mut Vec<String>) -> anyhow::Result<()> {
    print_report(|out| lines.drain(..).try_for_each(|line| writeln!(out, "{line}")))
        .context("cannot print which nodes have taken a snapshot")
}

/// Asks node `id` for a snapshot, and retries while the snapshot is empty. A node that has just
/// started has applied nothing, because it does not yet know which log entries are committed.
fn take(cluster: &Cluster, client: &Client, id: u64) -> anyhow::Result<Position> {
    let clock = Clock::monotonic();
    let until = clock.now() + cluster.timeout();
    loop {
        let last = client.snapshot(id)?;
        if last.index > 0 {
            return Ok(last);
        }
        if clock.now() >= until {
            let what = "it has applied no entry yet: check in its status that it is a member, \
                        and that there is a leader";
            return Err(TooLate(what.into()).into());
        }
        pause();
    }
}
