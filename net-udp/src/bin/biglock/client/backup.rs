//! `biglock backup`.

use std::io::{self, Write};
use std::path::{self, Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use biglock::backup::{self, BackupError, BackupInfo};
use biglock::{NodeId, Position};
use biglock_udp::ClientError;
use indicatif::DecimalBytes;
use serde_json::json;

use super::cluster::Cluster;
use super::members::note;
use super::output::print_json;
use crate::progress::Progress;
use crate::value_parsers;

/// Write a backup of the running cluster to a file, for `biglock restore`.
///
/// It contains every write that was acknowledged before the command began. A node takes a snapshot
/// and sends it, while the cluster continues. The file appears when it is complete, and only its
/// owner can read it. --timeout-ms limits each step, and not the whole backup.
#[derive(Debug, clap::Args)]
pub struct Backup {
    /// The file to create; it must not exist
    file: PathBuf,
    /// Give up if a node needs longer to take the snapshot, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 3_600_000)]
    #[arg(value_parser = value_parsers::millis)]
    snapshot_timeout_ms: u64,
    #[command(flatten)]
    pub(super) cluster: Cluster,
}

/// Runs `biglock backup`.
pub fn backup(args: &Backup) -> anyhow::Result<ExitCode> {
    let (node, info) = take(args).context("cannot take a backup")?;
    let (Position { index, term }, bytes) = (info.last, info.length);
    let file = args.file.to_string_lossy();
    if args.cluster.json {
        let result =
            json!({ "file": file, "bytes": bytes, "node": node, "index": index, "term": term });
        print_json(&result)?;
    } else {
        let size = DecimalBytes(bytes);
        writeln!(
            io::stdout(),
            "{file}: {size} from {node}, to entry {index} of {term}"
        )?;
    }
    Ok(ExitCode::SUCCESS)
}

fn take(args: &Backup) -> anyhow::Result<(NodeId, BackupInfo)> {
    check_target(&args.file)?;
    let mut client = args.cluster.connect()?;
    note(format_args!("waiting for a snapshot"));
    let patience = Duration::from_millis(args.snapshot_timeout_ms);
    let remote = client.client().backup(patience)?;
    let (node, length) = (remote.node(), remote.length());
    match backup::save(Progress::of(remote, Some(length))?, &args.file) {
        Ok(info) => Ok((node, info)),
        // The exit status depends on the error of the client.
        Err(BackupError::Input(why)) => Err(match why.downcast::<ClientError>() {
            Ok(why) => why.into(),
            Err(why) => why.into(),
        }),
        Err(why) => Err(why.into()),
    }
}

/// Finds a wrong name before the snapshot, which may take minutes.
fn check_target(file: &Path) -> anyhow::Result<()> {
    let name = file.display();
    let is_free = file.symlink_metadata().is_err();
    ensure!(is_free, "{name} exists already: choose another name");
    let has_folder = path::absolute(file)?.parent().is_some_and(Path::is_dir);
    ensure!(has_folder, "the folder of {name} is missing: create it");
    Ok(())
}
