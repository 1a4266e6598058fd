//! `biglock backup`: downloads a backup from a running cluster to a file or standard output.

use std::io::{self, IsTerminal, Read, Write};
use std::path::{self, Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use biglock::backup::{self, BackupError, BackupInfo};
use biglock::disk_parts::sync_with_ancestors;
use biglock::{NodeId, Position};
use biglock_udp::ClientError;
use indicatif::DecimalBytes;
use serde_json::json;

use super::advice;
use super::cluster::Cluster;
use crate::output::{note, print_line};
use crate::progress::Progress;
use crate::value_parsers;

/// Write a backup of the running cluster to a file, for `biglock restore`.
///
/// The backup contains every write that was acknowledged before this command began. One node takes
/// a snapshot and sends it, while the cluster keeps serving. The file appears only when it is
/// complete, and only its owner can read it. --timeout-ms applies to each step, not to the whole
/// backup.
#[derive(Debug, clap::Args)]
pub struct Backup {
    /// The file to create; it must not exist. `-` sends the backup to standard output, and the
    /// result to standard error
    file: PathBuf,
    /// How long to wait for a node to take the snapshot, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 3_600_000)]
    #[arg(value_parser = value_parsers::millis)]
    snapshot_timeout_ms: u64,
    #[command(flatten)]
    pub(super) cluster: Cluster,
}

impl Backup {
    fn is_piped(&self) -> bool {
        self.file.as_os_str() == "-"
    }
}

/// Runs `biglock backup`.
pub fn backup(args: &Backup) -> anyhow::Result<ExitCode> {
    let (node, info) = take(args)
        .map_err(advice::for_backup)
        .context("cannot take a backup")?;
    let (Position { index, term }, bytes) = (info.last, info.length);
    let file = args.file.to_string_lossy();
    let result = if args.cluster.json {
        json!({ "file": file, "bytes": bytes, "node": node, "index": index, "term": term })
            .to_string()
    } else {
        let size = DecimalBytes(bytes);
        let file = if args.is_piped() {
            "standard output"
        } else {
            &file
        };
        format!("{file}: {size} from {node}, to entry {index} of {term}")
    };
    if args.is_piped() {
        // Ignore a failure to print the summary. The backup is complete, but a script would discard
        // it if the exit status reported an error.
        let _ = writeln!(io::stderr(), "{result}");
    } else if let Err(why) = print_line(result) {
        bail!("the backup {file} is complete, but the result cannot be printed: {why}");
    }
    Ok(ExitCode::SUCCESS)
}

fn take(args: &Backup) -> anyhow::Result<(NodeId, BackupInfo)> {
    if args.is_piped() {
        ensure!(
            !io::stdout().is_terminal(),
            "standard output is a terminal: redirect it, or name a file"
        )
    } else {
        check_target(&args.file)?
    }
    let client = args.cluster.connect()?;
    note(format_args!("waiting for a snapshot"));
    let timeout = Duration::from_millis(args.snapshot_timeout_ms);
    let remote = client.client().backup(timeout);
    let remote = remote.map_err(|why| advice::for_start_of_backup(&args.cluster, why))?;
    let (node, length) = (remote.node(), remote.length());
    let input = Progress::of(remote, Some(length), args.is_piped())?;
    let saved = if args.is_piped() {
        pipe(input.take(length))
    } else {
        backup::save(input, &args.file)
    };
    match saved {
        Ok(info) => Ok((node, info)),
        // Unwrap the `ClientError` from the I/O error, because it determines the exit status.
        Err(BackupError::Input(why)) => Err(match why.downcast::<ClientError>() {
            Ok(why) => why.into(),
            Err(why) => why.into(),
        }),
        Err(why) => Err(why.into()),
    }
}

/// Copies a backup to standard output while verifying it. After an error, the output is truncated
/// or damaged, so `biglock restore` rejects it.
fn pipe(input: impl Read) -> Result<BackupInfo, BackupError> {
    let mut tee = Tee {
        input,
        failure: None,
    };
    let checked = backup::verify(&mut tee);
    let finish = || {
        io::stdout().flush()?;
        // The shell may have redirected the output to a file.
        sync_with_ancestors(Path::new("/dev/stdout"))
    };
    match tee.failure.or_else(|| finish().err()) {
        None => checked,
        Some(source) => Err(BackupError::Output {
            path: "standard output".into(),
            source,
        }),
    }
}

/// A reader that copies everything it reads to standard output, like `tee`.
struct Tee<R> {
    input: R,
    /// The error from writing to standard output, if any. It is kept here because the caller of
    /// `read` cannot tell a write error from a read error.
    failure: Option<io::Error>,
}

impl<R: Read> Read for Tee<R> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(output)?;
        match io::stdout().write_all(&output[..length]) {
            Ok(()) => Ok(length),
            Err(why) => Err(self.failure.insert(why).kind().into()),
        }
    }
}

/// Checks that `file` does not exist yet and that its directory does. This reports a bad path
/// before the node takes the snapshot, which may take minutes.
fn check_target(file: &Path) -> anyhow::Result<()> {
    let name = file.display();
    let is_free = file.symlink_metadata().is_err();
    ensure!(
        is_free,
        "{name} exists already: choose another name, or - for standard output"
    );
    let has_dir = path::absolute(file)?.parent().is_some_and(Path::is_dir);
    ensure!(
        has_dir,
        "the parent directory of {name} is missing: create it"
    );
    Ok(())
}
