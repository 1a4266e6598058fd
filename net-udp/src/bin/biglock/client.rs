//! The subcommands that talk to a running cluster.

mod advice;
mod backup;
mod cluster;
mod keys;
mod list;
mod measure_elections;
mod members;
mod snapshot;
mod transfer;

use std::process::ExitCode;

use serde_json::json;

use crate::errors::{self, Negative};
use crate::output::print_json;
use cluster::Cluster;
pub use members::pause;

/// The subcommands.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    Put(keys::Put),
    Get(keys::Get),
    Watch(keys::Watch),
    Append(keys::Append),
    Delete(keys::Delete),
    Cas(keys::Cas),
    List(list::List),
    Members(members::Members),
    Transfer(transfer::Transfer),
    MeasureElections(measure_elections::MeasureElections),
    Snapshot(snapshot::Snapshot),
    Backup(backup::Backup),
}

/// Runs a subcommand.
pub fn run(command: &Command) -> anyhow::Result<ExitCode> {
    let cluster = command.cluster();
    let result = match &command {
        Command::Put(args) => keys::put(args),
        Command::Get(args) => keys::get(args),
        Command::Watch(args) => keys::watch(args),
        Command::Append(args) => keys::append(args),
        Command::Delete(args) => keys::delete(args),
        Command::Cas(args) => keys::cas(args),
        Command::List(args) => list::list(args),
        Command::Members(args) => members::members(args),
        Command::Transfer(args) => transfer::transfer(args),
        Command::MeasureElections(args) => measure_elections::run(args),
        Command::Snapshot(args) => snapshot::snapshot(args),
        Command::Backup(args) => backup::backup(args),
    };
    let result = result.inspect_err(|why| cluster.explain_no_leader(why));
    let result = result.inspect_err(|why| cluster.explain_silence(why));
    if command.writes() {
        return result.map_err(|why| report_failed_write(cluster, why));
    }
    result
}

/// Adds to the error whether the write may have run. With `--json`, also prints that as the result.
fn report_failed_write(cluster: &Cluster, error: anyhow::Error) -> anyhow::Error {
    let error = errors::of_write(error);
    // A `cas` that has found another value has printed its result.
    if cluster.json && !error.is::<Negative>() {
        let (text, may_have_run) = (errors::with_causes(&error), errors::may_have_run(&error));
        // If the output is closed, the message and the exit status still report the failure.
        let _ = print_json(&json!({ "error": text, "may_have_run": may_have_run }));
    }
    error
}

impl Command {
    /// Whether this subcommand changes the stored data, the membership or the leader.
    fn writes(&self) -> bool {
        match self {
            Command::Get(_)
            | Command::Watch(_)
            | Command::List(_)
            | Command::Snapshot(_)
            | Command::Backup(_) => false,
            Command::Members(args) => args.changes(),
            _ => true,
        }
    }

    fn cluster(&self) -> &Cluster {
        match self {
            Command::Put(args) => &args.cluster,
            Command::Get(args) => &args.cluster,
            Command::Watch(args) => &args.cluster,
            Command::Append(args) => &args.cluster,
            Command::Delete(args) => &args.cluster,
            Command::Cas(args) => &args.cluster,
            Command::List(args) => &args.cluster,
            Command::Members(args) => &args.cluster,
            Command::Transfer(args) => &args.cluster,
            Command::MeasureElections(args) => &args.cluster,
            Command::Snapshot(args) => &args.cluster,
            Command::Backup(args) => &args.cluster,
        }
    }
}
