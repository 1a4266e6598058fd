//! `biglock init`: creates the data directory of a new node.

use std::path::Path;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use biglock::raft::MAX_ADDRESS;
use biglock::{Config, DiskStorage, Outside};

use super::plausibility;
use super::settings::{self, Settings, StorageKind};
use crate::errors::report_success;
use crate::output::{note, print_line};
use crate::{access, new_dir};

// The help text is in `main.rs`, where it overrides that of the flattened arguments.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Args {
    /// Confirm that the new cluster has only this node
    #[arg(long)]
    single_node: bool,
    #[command(flatten)]
    node: settings::Args,
}

/// Runs `biglock init`.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let settings = Settings::new(args.node)?;
    let StorageKind::Directory(dir) = &settings.storage else {
        bail!("a node with `memory` has no directory to create: start it with `biglock node`");
    };
    new_dir::refuse_unfinished(dir)?;
    check_address_lengths(&settings)?;
    let warnings = plausibility::check(&settings, true)?;
    check_members(&settings, args.single_node)?;
    create(&settings.config, dir)?;
    for warning in warnings {
        note(format_args!("{warning}"));
    }
    // This command opens no socket, so the keys may be installed later.
    if let Err(why) = access::check_node(&settings) {
        note(format_args!("the node will not start yet: {why}"));
    }
    report_success(|| {
        let (id, dir) = (settings.config.id, dir.display());
        Ok(print_line(format!(
            "created {dir} for {id}: start it with `biglock node` and the same settings"
        ))?)
    })
}

/// Refuses an address that `members add` would refuse. The addresses of the initial members are not
/// stored in the log, so the limit would otherwise show only when one of them is replaced.
///
/// A joining node may list existing members with longer addresses, which `init` once accepted.
fn check_address_lengths(settings: &Settings) -> anyhow::Result<()> {
    let is_initial = !settings.config.members.is_empty();
    let others = settings.hosts.values().filter(|_| is_initial);
    for address in settings.own_entry.iter().chain(others) {
        let length = address.to_string().len();
        ensure!(
            length <= MAX_ADDRESS,
            "`peers`: {address} has {length} bytes, but a member's address has at most \
             {MAX_ADDRESS} bytes: use a shorter name. Within a Kubernetes namespace, POD.SERVICE \
             is enough"
        );
    }
    Ok(())
}

/// Refuses the lists of initial members that no other node could expose as mistakes.
fn check_members(settings: &Settings, single_node: bool) -> anyhow::Result<()> {
    let Config { id, members, .. } = &settings.config;
    ensure!(
        members.is_empty() || settings.own_entry.is_some(),
        "`peers` lacks {id}: give all initial members the same, complete list. To add this node to \
         a running cluster, use --join"
    );
    ensure!(
        single_node || members.len() != 1,
        "`peers` lists only {id}: list all initial members. If the cluster really has one node, \
         pass --single-node"
    );
    ensure!(
        !single_node || members.len() == 1,
        "--single-node is given, but `peers` lists other nodes: remove one or the other"
    );
    Ok(())
}

/// Creates the data directory, and records the initial members and a new identity in it.
pub fn create(config: &Config, dir: &Path) -> anyhow::Result<()> {
    let (settings, outside) = (config.validate()?, Outside::caller());
    let mut storage = DiskStorage::create(dir, config.id)?;
    biglock::node::load_storage(&outside, &settings, &mut storage, None)?;
    Ok(())
}
