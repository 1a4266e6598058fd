//! `biglock restore`: creates a single-node cluster from a backup.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use biglock::backup::{self, BackupInfo, RestoreOptions};
use biglock::disk_parts::sync_with_ancestors;
use biglock::{DiskStorage, NodeId};

use crate::new_dir::{self, NewDirectory, NewTerms};
use crate::output::print_line;
use crate::progress::Progress;
use crate::{errors, value_parsers};

/// Create a new single-node cluster from a file written by `biglock backup`.
///
/// This writes the data directory of the first node. Start that node, then create and start the
/// others with --join and new data directories, and add them. Keep the old directories, which may
/// have writes that the backup lacks. The cluster gets a new identity, so its nodes and
/// the old cluster's nodes refuse each other, and existing client sessions end. A truncated or
/// damaged backup is rejected, and leaves no files behind.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The backup; `-` is standard input
    file: PathBuf,
    /// The ID of the new cluster's first node
    #[arg(long, value_name = "N", value_parser = value_parsers::node_id)]
    #[arg(required_unless_present = "check")]
    id: Option<u64>,
    /// The new data directory; it must not already contain a node's data
    #[arg(
        long,
        value_name = "DIR",
        alias = "data",
        required_unless_present = "check"
    )]
    into: Option<PathBuf>,
    #[command(flatten)]
    terms: NewTerms,
    /// Only check that the backup is complete and undamaged
    #[arg(long, conflicts_with_all = ["id", "into", "above_term"])]
    check: bool,
}

/// Runs `biglock restore`.
pub fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let is_piped = args.file.as_os_str() == "-";
    let name = if is_piped {
        "standard input".into()
    } else {
        args.file.to_string_lossy()
    };
    let cannot = |verb| format!("cannot {verb} {name}");
    let input = if is_piped {
        open(io::stdin(), None)
    } else {
        open_file(&args.file)
    };
    let input = input.with_context(|| cannot("read"))?;
    let Some((id, into)) = args.id.map(NodeId).zip(args.into.as_deref()) else {
        let last = backup::verify(input).with_context(|| cannot("use"))?.last;
        // The file may be a fresh copy, whose original the operator deletes after this check.
        if !is_piped {
            sync_with_ancestors(&args.file).with_context(|| cannot("fsync"))?;
        }
        let (index, term) = (last.index, last.term);
        print_line(format_args!(
            "{name}: undamaged, to entry {index} of {term}"
        ))?;
        return Ok(ExitCode::SUCCESS);
    };
    let last = restore(input, id, into, args)
        .with_context(|| cannot("restore"))?
        .last;
    let next_steps = new_dir::next_steps(id, into);
    let report = format!(
        "restored to entry {} of {}\n{next_steps}",
        last.index, last.term
    );
    errors::report_success(|| Ok(print_line(report)?))
}

type Input = Progress<Box<dyn Read>>;

fn open_file(path: &Path) -> anyhow::Result<Input> {
    let file = File::open(path)?;
    // The length of a pipe is unknown.
    let length = file.metadata().ok().filter(|known| known.is_file());
    open(file, length.map(|known| known.len()))
}

fn open(input: impl Read + IsTerminal + 'static, length: Option<u64>) -> anyhow::Result<Input> {
    ensure!(
        !input.is_terminal(),
        "it is a terminal: name a file, or pipe the backup into the command"
    );
    Progress::of(Box::new(input), length, length.is_none())
}

fn restore(input: Input, id: NodeId, into: &Path, args: &Args) -> anyhow::Result<BackupInfo> {
    let dir = NewDirectory::begin(into)?;
    let mut options = RestoreOptions::default();
    options.above_term = args.terms.above();
    let mut storage = DiskStorage::open_unfinished(dir.path(), id)?;
    let info = backup::restore_with(input, &mut storage, id, &options)?;
    drop(storage);
    dir.complete()?;
    Ok(info)
}
