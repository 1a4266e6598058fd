//! The subcommands that talk to a running cluster.

mod advice;
mod backup;
mod cluster;
mod keys;
mod list;
mod members;
mod snapshot;
mod transfer;

use std::process::ExitCode;

use crate::errors;
use cluster::Cluster;
pub use members::pause;

/// The subcommands.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    Put(keys::Put),
    Get(keys::Get),
    Append(keys::Append),
    Delete(keys::Delete),
    Cas(keys::Cas),
    List(list::List),
    Members(members::Members),
    Transfer(transfer::Transfer),
    Snapshot(snapshot::Snapshot),
    Backup(backup::Backup),
}

/// Runs a subcommand.
pub fn run(command: &Command) -> anyhow::Result<ExitCode> {
    let cluster = command.cluster();
    let result = match &command {
        Command::Put(args) => keys::put(args),
        Command::Get(args) => keys::get(args),
        Command::Append(args) => keys::append(args),
        Command::Delete(args) => keys::delete(args),
        Command::Cas(args) => keys::cas(args),
        Command::List(args) => list::list(args),
        Command::Members(args) => members::members(args),
        Command::Transfer(args) => transfer::transfer(args),
        Command::Snapshot(args) => snapshot::snapshot(args),
        Command::Backup(args) => backup::backup(args),
    };
    let result = result.inspect_err(|why| cluster.explain_no_leader(why));
    if command.writes() {
        return result.map_err(errors::of_write);
    }
    result
}

impl Command {
    /// Whether this subcommand changes the stored data, the membership or the leader.
    fn writes(&self) -> bool {
        match self {
            Command::Get(_) | Command::List(_) | Command::Snapshot(_) | Command::Backup(_) => false,
            Command::Members(args) => args.changes(),
            _ => true,
        }
    }

    fn cluster(&self) -> &Cluster {
        match self {
            Command::Put(args) => &args.cluster,
            Command::Get(args) => &args.cluster,
            Command::Append(args) => &args.cluster,
            Command::Delete(args) => &args.cluster,
            Command::Cas(args) => &args.cluster,
            Command::List(args) => &args.cluster,
            Command::Members(args) => &args.cluster,
            Command::Transfer(args) => &args.cluster,
            Command::Snapshot(args) => &args.cluster,
            Command::Backup(args) => &args.cluster,
        }
    }
}
