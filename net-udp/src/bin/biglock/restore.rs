//! `biglock restore`: makes a cluster of one node from a backup.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use biglock::backup::{self, BackupInfo};
use biglock::{DiskStorage, NodeId};

use crate::new_folder::NewFolder;
use crate::progress::Progress;
use crate::value_parsers;

/// Make a new cluster of one node from a file of `biglock backup`.
///
/// Writes the data folder of its first node. Start the node with that folder, and add the other
/// nodes with empty folders. The cluster has a new identity, so its nodes and those of the former
/// cluster refuse each other. A truncated or damaged backup is refused, and leaves nothing behind.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The backup
    file: PathBuf,
    /// The number of the first node of the new cluster
    #[arg(long, value_name = "N", value_parser = value_parsers::node_id)]
    #[arg(required_unless_present = "check")]
    id: Option<u64>,
    /// The new data folder; it must not contain the data of a node
    #[arg(
        long,
        value_name = "DIR",
        alias = "data",
        required_unless_present = "check"
    )]
    into: Option<PathBuf>,
    /// Only check that the backup is complete and undamaged
    #[arg(long, conflicts_with_all = ["id", "into"])]
    check: bool,
}

/// Runs `biglock restore`.
pub fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let cannot = |verb| move || format!("cannot {verb} {}", args.file.display());
    let file = File::open(&args.file).with_context(cannot("read"))?;
    // The length of a pipe is unknown.
    let length = file.metadata().ok().filter(|known| known.is_file());
    let input = Progress::of(file, length.map(|known| known.len()))?;
    let mut out = io::stdout();
    let Some((id, into)) = args.id.map(NodeId).zip(args.into.as_deref()) else {
        let last = backup::verify(input).with_context(cannot("use"))?.last;
        let (file, index) = (args.file.display(), last.index);
        writeln!(out, "{file}: undamaged, to entry {index} of {}", last.term)?;
        return Ok(ExitCode::SUCCESS);
    };
    let last = restore(input, id, into)
        .with_context(cannot("restore"))?
        .last;
    writeln!(out, "restored to entry {} of {}", last.index, last.term)?;
    writeln!(
        out,
        "Start {id} with `--data {}` and only itself in `--peers`. Then add the other nodes.",
        into.display()
    )?;
    Ok(ExitCode::SUCCESS)
}

fn restore(input: Progress<File>, id: NodeId, into: &Path) -> anyhow::Result<BackupInfo> {
    let folder = NewFolder::begin(into)?;
    let info = backup::restore(input, &mut DiskStorage::open(folder.path(), id)?, id)?;
    folder.complete()?;
    Ok(info)
}
