//! The file `biglock.writes`, which holds the numbers of the last started and last acknowledged log
//! writes. Recovery uses them to tell a harmless torn write from lost data:
//!
//! - *Acknowledged* is updated after a write's fsync. If the log ends earlier, it has lost data.
//! - *Begun* is updated before a write starts. If the log lacks only that unacknowledged write, a
//!   crash interrupted it.
//!
//! To keep writes fast, the file is fsynced only when it is created and after the first write. A
//! power failure can therefore roll the numbers back. Stale numbers are still valid lower bounds,
//! so they may miss a loss, but never report one falsely.
//!
//! The releases that used redb also read this file. If it records a write and there is no database,
//! they refuse to open the directory.
//!
//! If the numbers were rolled back and the disk also loses the end of the log, the node may drop
//! acknowledged writes. It warns if it finds part of a record, but cannot notice records that are
//! zeroed or missing.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use biglock_base::codec;
use biglock_raft::{Position, Term};
use serde::{Deserialize, Serialize};

use super::state::{Change, Progress};
use super::tail::Cause;
use crate::disk::files::{Directory, File};

pub(crate) const FILE: &str = "biglock.writes";

const VERSION: u8 = 1;

/// The contents of `biglock.writes`. Writes are numbered from 1.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct LastWrites {
    /// The last durable write. All before it are durable, too.
    pub(crate) acknowledged: u64,
    /// The last write that began.
    pub(crate) begun: u64,
    /// The term in the last write that began. This and the following fields are only used to
    /// describe that write in a warning, if a crash interrupts it.
    term: Term,
    /// If the most recently started write contains a snapshot, that snapshot's last included entry.
    /// Otherwise zero.
    snapshot: Position,
    /// The index of the first entry in the last write that began, or zero if that write does not
    /// change the log.
    first: u64,
    /// The number of entries in the last write that began.
    entries: u64,
}

impl LastWrites {
    /// The contents of the last write that began, as text.
    fn contents(&self) -> String {
        let mut text = self.term.to_string();
        if self.snapshot != Position::default() {
            text += &format!(", a snapshot up to entry {}", self.snapshot.index);
        }
        if self.first > 0 {
            text += &match self.entries {
                0 => format!(", the end of the log after entry {}", self.first - 1),
                many => format!(", entries {} to {}", self.first, self.first + many - 1),
            };
        }
        text
    }
}

/// Checks the recovered log against `last`, the write numbers from `biglock.writes`. `now` is the
/// state after the last valid record, and `tail` is set if `file` ends in an invalid one.
///
/// Returns a warning if an interrupted write was discarded. The warning cannot promise that the
/// write was never acknowledged, because a power failure may have rolled back `biglock.writes`.
///
/// # Errors
/// If an acknowledged write is missing, or the last record is corrupt.
pub(crate) fn check(
    file: &Path,
    now: &Progress,
    last: Option<&LastWrites>,
    tail: Option<Cause>,
) -> Result<Option<String>, String> {
    let (writes, acknowledged) = (now.writes, last.map_or(0, |last| last.acknowledged));
    if writes < acknowledged {
        return Err(format!(
            "write {acknowledged} was acknowledged, but the data ends after write {writes}: the \
             rest was lost, or this is an old copy"
        ));
    }
    // Numbers that a power failure has rolled back know nothing of the last record.
    let is_corrupt = match tail {
        None | Some(Cause::MissingPart) => false,
        Some(Cause::ShortWriteOrCorruption) => last.is_some_and(|last| last.begun <= writes),
        Some(Cause::Corruption) => true,
    };
    if is_corrupt {
        let write = writes + 1;
        return Err(format!(
            "write {write} is complete and may have been acknowledged, but its checksum is wrong"
        ));
    }
    let write = match last.filter(|last| last.begun > writes) {
        Some(last) => format!("write {} ({})", last.begun, last.contents()),
        None if tail.is_some() => "the last write".to_owned(),
        None => return Ok(None),
    };
    let (file, term, last) = (file.display(), now.hard_state.term, now.last);
    Ok(Some(format!(
        "{file}: it seems that a crash cut off {write}, which is dropped; what is kept: {term} and \
         the log up to entry {last}, as of write {writes} (after a power failure, an acknowledged \
         write of which the disk has lost a sector looks the same)"
    )))
}

/// Keeps the file `biglock.writes` up to date.
#[derive(Debug)]
pub(crate) struct WriteNumbers {
    dir: Arc<dyn Directory>,
    /// `None` if the file was missing or invalid at startup. The next update then creates it.
    file: Option<Box<dyn File>>,
    last: LastWrites,
}

impl WriteNumbers {
    /// Opens `biglock.writes` without modifying it. Also returns its contents, unless the file is
    /// missing, torn or has another version.
    pub(crate) fn open(dir: Arc<dyn Directory>) -> io::Result<(WriteNumbers, Option<LastWrites>)> {
        let mut file = match dir.open(FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            file => Some(file?),
        };
        let mut bytes = Vec::new();
        if let Some(file) = &mut file {
            // Bound the read. A valid file is much smaller than this.
            file.take(4096).read_to_end(&mut bytes)?;
        }
        let last = decode(&bytes);
        let writes = WriteNumbers {
            dir,
            file: file.filter(|_| last.is_some()),
            last: last.clone().unwrap_or_default(),
        };
        Ok((writes, last))
    }

    /// Records that this write begins.
    pub(crate) fn begin(&mut self, number: u64, change: &Change) -> io::Result<()> {
        let log = change.log.as_ref();
        self.last = LastWrites {
            acknowledged: self.last.acknowledged,
            begun: number,
            term: change.hard_state.term,
            snapshot: change.snapshot.unwrap_or_default(),
            first: log.map_or(0, |log| log.first),
            entries: log.map_or(0, |log| log.entries.len() as u64),
        };
        self.put()
    }

    /// Records that this write and all before it are durable.
    pub(crate) fn acknowledge(&mut self, number: u64) -> io::Result<()> {
        // Fsync after the first write, so that a directory that loses its log is never mistaken for
        // a new one.
        let first = self.last.acknowledged == 0 && number > 0;
        if (self.last.acknowledged, self.last.begun) != (number, number) || self.file.is_none() {
            self.last.acknowledged = number;
            self.last.begun = number;
            self.put()?;
        }
        match &mut self.file {
            Some(file) if first => file.sync(),
            _ => Ok(()),
        }
    }

    fn put(&mut self) -> io::Result<()> {
        let bytes = encode(&self.last);
        if let Some(file) = &mut self.file {
            return file.write_at(0, &bytes);
        }
        let mut file = self.dir.create(FILE)?;
        file.write_at(0, &bytes)?;
        file.sync()?;
        self.dir.sync()?;
        self.file = Some(file);
        Ok(())
    }
}

/// The contents are stored twice, to detect a torn or damaged file.
fn encode(last: &LastWrites) -> Vec<u8> {
    let mut once = vec![VERSION];
    once.extend(codec::encode(last));
    once.repeat(2)
}

fn decode(bytes: &[u8]) -> Option<LastWrites> {
    let (once, again) = bytes.split_at(bytes.len() / 2);
    let (version, rest) = once.split_first()?;
    let is_sound = once == again && *version == VERSION;
    is_sound.then(|| codec::bounded::decode(rest).ok())?
}
