//! `biglock recover`: creates a single-node cluster from a surviving node's data directory.

mod dir_copy;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use biglock::backup::{only_member, registry_of};
use biglock::disk_parts::{self, Salvaged};
use biglock::node::recovered_notes;
use biglock::raft::ClusterId;
use biglock::storage::write_access;
use biglock::{Batch, DiskStorage, Members, NodeId, Outside, Storage, StorageError};

use crate::new_dir::{self, NewDirectory, NewTerms};
use crate::output::print_report;
use crate::{errors, value_parsers};
use dir_copy::Source;

/// Create a new single-node cluster from a stopped node's data directory, after a majority of the
/// nodes is permanently lost or damaged.
///
/// This disaster recovery copies the data to a new directory, verifies the copy, and makes the node
/// its only member. The old directory is not modified. Keep it until the new cluster serves your
/// data. Start the node with the new directory, then add new nodes with --join, new data
/// directories and IDs that the old cluster never used.
///
/// All log entries are kept, because any of them may have been acknowledged to a client. Writes
/// that only the lost nodes had will be missing. Stop all nodes, and recover each surviving data
/// directory into a separate new one. Among those that print the same `old cluster`, start only the
/// one whose last entry has the highest term or, for equal terms, the highest index. Never start
/// the old cluster's other nodes again. If no directory can be recovered, use `biglock restore`.
///
/// Never compare the terms of different clusters: members that restarted without their data may
/// have formed a second, empty cluster with higher terms. If `old cluster` differs or is unknown,
/// first find out which directories have your data. Start each recovered directory alone, at an
/// address that no client uses, and read it with `biglock list`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The ID of the node that used the data directory
    #[arg(long, value_name = "N", value_parser = value_parsers::node_id)]
    id: u64,
    /// The surviving data directory
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// The new data directory; it must not already contain a node's data
    #[arg(long, value_name = "DIR")]
    into: PathBuf,
    /// If the data is damaged, keep everything before the damage, and print what is lost. This may
    /// lose acknowledged writes, so try the other nodes' data directories first
    #[arg(long)]
    salvage: bool,
    #[command(flatten)]
    terms: NewTerms,
}

/// What recovery found in the old data directory, for the report to the user.
struct Found {
    cluster: Option<ClusterId>,
    members: Members,
    last: biglock::Position,
    /// The last log index that the snapshot covers. Entries up to it are known to be committed.
    snapshot: u64,
    /// Describes the torn write that was discarded from the end of the log, if there was one.
    dropped: Option<String>,
    salvaged: Option<Salvaged>,
    /// The files with sectors that could not be read.
    unreadable: Vec<PathBuf>,
}

/// Runs `biglock recover`.
pub fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let id = NodeId(args.id);
    let mut source = Source::open(&args.data)?;
    let copy = NewDirectory::begin(&args.into)?;
    let unreadable = source.copy(&copy, args.salvage)?;
    let found = make_single(copy.path(), id, args, unreadable)
        .map_err(|why| explain(why, copy.path(), args))
        .with_context(|| format!("cannot recover {}", args.data.display()))?;
    copy.complete()?;
    errors::report_success(|| {
        Ok(print_report(|out| {
            print_result(out, found, id, &args.into)
        })?)
    })
}

fn print_result(out: &mut dyn Write, found: Found, id: NodeId, into: &Path) -> io::Result<()> {
    let Found {
        cluster,
        members,
        last,
        snapshot,
        dropped,
        salvaged,
        unreadable,
    } = found;
    writeln!(
        out,
        "last entry      {} of {}; the snapshot ends at entry {snapshot}",
        last.index, last.term
    )?;
    writeln!(out, "members         {members} before, only {} now", id.0)?;
    match cluster {
        Some(ClusterId(cluster)) => writeln!(out, "old cluster     {cluster:016x}")?,
        None => writeln!(out, "old cluster     unknown")?,
    }
    for file in unreadable {
        writeln!(out, "unreadable      a part of {}", file.display())?;
    }
    if let Some(dropped) = dropped {
        writeln!(out, "dropped         {dropped}")?;
    }
    if let Some(salvaged) = salvaged {
        print_losses(out, &salvaged)?;
    }
    writeln!(
        out,
        "may be missing  writes after entry {}, which other nodes acknowledged without this one",
        last.index
    )?;
    writeln!(
        out,
        "may be new      writes before it that no client was told about"
    )?;
    if !members.votes(id) {
        writeln!(
            out,
            "check           {id} was not a voter, so its data may be much older"
        )?;
    }
    writeln!(
        out,
        "\nIf other data directories survived, recover them too, and use only the newest one of \
         the cluster that has your data; `biglock recover --help` says how to choose. Keep the old \
         directories. Continue only if this directory is the one to use.\n\n\
         {} Give each added node a new ID, and never start another node of the old cluster.",
        new_dir::next_steps(id, into)
    )?;
    Ok(())
}

fn print_losses(out: &mut dyn Write, salvaged: &Salvaged) -> io::Result<()> {
    for part in &salvaged.damage {
        writeln!(out, "damaged         {part}")?;
    }
    let (kept, known) = (salvaged.kept, salvaged.known);
    let lost = match known - kept {
        0 => format!("any entry after {kept} that only the damaged parts had"),
        1 => format!("entry {known}, and any later one that only the damaged parts had"),
        _ => format!(
            "entries {} to {known}, and any later one that only the damaged parts had",
            kept + 1
        ),
    };
    writeln!(out, "lost            {lost}")
}

/// Rewords a storage error for `biglock recover`. The original names the copied directory, which is
/// about to be deleted, and gives advice that assumes a running cluster. The new message names the
/// source directory and suggests other ways to recover.
fn explain(error: anyhow::Error, copy: &Path, args: &Args) -> anyhow::Error {
    let text = errors::with_causes(&error);
    // Leave I/O errors unchanged. They concern the disk that holds the copy, so naming the source
    // directory would be misleading.
    if text.starts_with("storage: can't") {
        return error;
    }
    let text = text.replacen(&*copy.to_string_lossy(), &args.data.to_string_lossy(), 1);
    let losses = [": it is damaged: ", " is missing, but "];
    let Some(at) = losses.iter().find_map(|loss| text.find(loss)) else {
        return anyhow!(text);
    };
    let (file, rest) = text.split_at(at);
    let what = rest.split_once(" (").map_or(rest, |(what, _)| what);
    let salvage = if args.salvage {
        ""
    } else {
        "; or add --salvage to keep what precedes the damage"
    };
    anyhow!("{file}{what} (use another data directory or a backup{salvage})")
}

/// Verifies the copied data directory, and appends a membership entry that makes node `id` the only
/// member.
fn make_single(
    dir: &Path,
    id: NodeId,
    args: &Args,
    unreadable: Vec<PathBuf>,
) -> anyhow::Result<Found> {
    let outside = Outside::claim("main");
    let salvaged = if args.salvage {
        disk_parts::salvage(dir, id)?
    } else {
        None
    };
    // Opening the storage verifies the whole log.
    let mut storage = DiskStorage::open_unfinished(dir, id)?;
    // Request the snapshot store before `load`, so that `load` leaves the snapshot on disk instead
    // of reading it into memory.
    let store = storage.snapshot_store();
    let stored = storage.load(&outside)?;
    if let Some((store, snapshot)) = store.as_ref().zip(stored.snapshot.as_ref()) {
        io::copy(&mut store.open(snapshot.last)?, &mut io::sink())?;
    }
    let last = stored.log.last();
    let members = stored.members().or(stored.founders.as_ref()).cloned();
    let members = members.unwrap_or_default();
    ensure!(
        last.index > 0,
        "it contains no entry: try the other nodes' data directories, or a backup"
    );
    // Without its registered identity, even the only member may be unable to start or to campaign.
    let original = disk_parts::registered_dir(&args.data, id);
    // An unreadable sector can prevent a start even if it holds no data.
    let is_damaged = salvaged.is_some() || !unreadable.is_empty() || original.is_none();
    ensure!(
        !members.ids().eq([id]) || is_damaged,
        "{id} is the only member already: start it with this data directory"
    );
    let old_identity = disk_parts::read_identity(&args.data, id);
    let registry = registry_of(old_identity, &stored, store.as_deref());
    let snapshot = stored.snapshot.as_ref().map_or(0, |held| held.last.index);
    // If this command is killed, an identity next to a log that ends with a node's record would
    // tell `DiskStorage::open` that a node has run here. So first repeat the initial members, which
    // a node never does.
    let founders = stored.founders.as_ref().unwrap_or(&members).clone();
    storage.write(
        &outside,
        Batch::new(stored.hard_state).with_founders(founders),
    )?;
    let identity = storage.identity(&outside)?;
    let copy = identity
        .context("the new data directory has no identity")?
        .folder;
    if let Some(notes) = disk_parts::read_command_notes(&args.data) {
        save_notes(dir, &recovered_notes(&notes, original, copy, last.index))?;
    }
    let terms = (args.terms.above(), biglock::Clock::since_1970());
    let batch = only_member(&stored, registry.as_ref(), (id, copy), terms);
    storage.write(&outside, batch)?;
    Ok(Found {
        cluster: registry.map(|registry| registry.cluster),
        members,
        last,
        snapshot,
        dropped: storage.dropped().map(without_file),
        salvaged,
        unreadable,
    })
}

/// Durably saves the notes with which a node detects a changed command type.
fn save_notes(dir: &Path, notes: &[u8]) -> Result<(), StorageError> {
    let path = dir.join(disk_parts::COMMAND_NOTES);
    disk_parts::write_command_notes(dir, notes).map_err(|why| {
        let problem = format!("can't write {}: {why}", path.display());
        let remedy = write_access::remedy(why).unwrap_or("check the disk and its free space");
        StorageError::with_remedy(problem, remedy)
    })
}

/// Strips the leading file path from the storage's message about a discarded write. The path would
/// name the copy rather than the original directory.
fn without_file(sentence: &str) -> String {
    let rest = sentence.split_once(".biglock: ").map(|(_, rest)| rest);
    rest.unwrap_or(sentence).into()
}

#[cfg(test)]
mod tests {
    use biglock::Stored;
    use clap::{Args as _, FromArgMatches};

    use super::*;

    #[test]
    fn the_only_member_is_recovered_if_an_unused_sector_was_unreadable() {
        let (dir, id) = (tempfile::tempdir().unwrap(), NodeId(1));
        {
            let outside = Outside::claim("test");
            let mut storage = DiskStorage::create(&dir, id).unwrap();
            let own = storage.identity(&outside).unwrap().unwrap().folder;
            let batch = only_member(&Stored::default(), None, (id, own), Default::default());
            storage.write(&outside, batch).unwrap();
        }
        let data = format!("--data={}", dir.path().display());
        let words = ["recover", "--id=1", "--salvage", "--into=unused", &data];
        let matches = Args::augment_args(clap::Command::new("recover")).get_matches_from(words);
        let args = Args::from_arg_matches(&matches).unwrap();
        // The directory stands in for its own intact copy.
        let recover = |unreadable| make_single(dir.path(), id, &args, unreadable).map(drop);
        let why = recover(Vec::new()).unwrap_err().to_string();
        assert!(why.contains("the only member already"), "{why}");
        recover(vec!["biglock.writes".into()]).unwrap();
    }
}
