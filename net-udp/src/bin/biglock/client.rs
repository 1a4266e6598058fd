//! The subcommands that talk to a running cluster.

mod backup;
mod cluster;
mod keys;
mod list;
mod members;
mod no_leader;
mod output;
mod snapshot;
mod transfer;

use std::process::ExitCode;

use cluster::Cluster;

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
pub fn run(command: Command) -> anyhow::Result<ExitCode> {
    let reasons = no_leader::Reasons::new(command.cluster());
    let explained = |result: anyhow::Result<ExitCode>| result.inspect_err(|why| reasons.print(why));
    let (codes, result) = match command {
        Command::Put(args) => (args.cluster.exit_codes, keys::put(args)),
        Command::Get(args) => {
            let codes = args.cluster.exit_codes;
            return codes.apply_to_get(explained(keys::get(args)));
        }
        Command::Append(args) => (args.cluster.exit_codes, keys::append(args)),
        Command::Delete(args) => (args.cluster.exit_codes, keys::delete(args)),
        Command::Cas(args) => (args.cluster.exit_codes, keys::cas(args)),
        Command::List(args) => (args.cluster.exit_codes, list::list(args)),
        Command::Members(args) => (args.cluster.exit_codes, members::members(&args)),
        Command::Transfer(args) => (args.cluster.exit_codes, transfer::transfer(&args)),
        Command::Snapshot(args) => (args.cluster.exit_codes, snapshot::snapshot(&args)),
        Command::Backup(args) => (args.cluster.exit_codes, backup::backup(&args)),
    };
    codes.apply(explained(result))?;
    Ok(ExitCode::SUCCESS)
}

impl Command {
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
