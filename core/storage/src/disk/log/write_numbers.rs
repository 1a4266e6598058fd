//! The number of the last write that began, and of the last acknowledged one. They distinguish an
//! interrupted write from a damaged one.
//!
//! The file is synced only when it is created and after the first write, so it costs no time. This
//! is sufficient: its contents were true when they were written. If a crash of the machine reverts
//! the latest ones, the file states less, and nothing false.
//!
//! - *Acknowledged* is written after the sync of that write: if the log has fewer writes, it has
//!   lost some.
//! - *Begun* is written before the first byte of that write: if the log does not have it, a crash
//!   interrupted it.
//!
//! Versions of Biglock that knew only databases read this file, too. They do not use a folder that
//! has no database if the file shows a write.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use biglock_base::codec;
use biglock_raft::{Position, Term};
use serde::{Deserialize, Serialize};

use super::state::{Change, Progress};
use crate::disk::files::{File, Folder};

pub(crate) const FILE: &str = "biglock.writes";

const VERSION: u8 = 1;

/// Writes are numbered from 1.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct LastWrites {
    /// The last durable write. All before it are durable, too.
    pub(crate) acknowledged: u64,
    /// The last write that began.
    pub(crate) begun: u64,
    /// The term in that write.
    term: Term,
    /// The last entry of the snapshot in that write, or all zero.
    snapshot: Position,
    /// The index of its first entry, or zero if the log did not change.
    first: u64,
    /// The number of its entries.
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

/// Compares the log in `file`, which ends with the state `now`, with the `last` writes, if they are
/// known. `is_torn` is whether the file itself shows an interrupted write.
///
/// Returns a warning about an interrupted write. It cannot state that the write was not
/// acknowledged: a power failure can revert the numbers that would show it.
///
/// # Errors
/// If an acknowledged write is missing.
pub(crate) fn check(
    file: &Path,
    now: &Progress,
    last: Option<&LastWrites>,
    is_torn: bool,
) -> Result<Option<String>, String> {
    let (writes, acknowledged) = (now.writes, last.map_or(0, |last| last.acknowledged));
    if writes < acknowledged {
        return Err(format!(
            "write {acknowledged} was acknowledged, but the data ends after write {writes}: the \
             rest was lost, or this is an old copy"
        ));
    }
    let write = match last.filter(|last| last.begun > writes) {
        Some(last) => format!("write {} ({})", last.begun, last.contents()),
        None if is_torn => "the last write".to_owned(),
        None => return Ok(None),
    };
    let (file, term, last) = (file.display(), now.hard_state.term, now.last);
    Ok(Some(format!(
        "{file}: it seems that a crash cut off {write}, which is dropped; what is kept: {term} and \
         the log up to entry {last}, as of write {writes} (after a power failure, an acknowledged \
         write that the disk has damaged looks the same)"
    )))
}

/// The open file.
#[derive(Debug)]
pub(crate) struct WriteNumbers {
    folder: Arc<dyn Folder>,
    /// `None` until the file is written, if it does not exist or cannot be used.
    file: Option<Box<dyn File>>,
    last: LastWrites,
}

impl WriteNumbers {
    /// Reads the file, without changing it. Also returns its contents, unless it is missing, torn
    /// or of another version.
    pub(crate) fn open(folder: Arc<dyn Folder>) -> io::Result<(WriteNumbers, Option<LastWrites>)> {
        let mut file = match folder.open(FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            file => Some(file?),
        };
        let mut bytes = Vec::new();
        if let Some(file) = &mut file {
            // More than the file ever needs, with a limit.
            file.take(4096).read_to_end(&mut bytes)?;
        }
        let last = decode(&bytes);
        let writes = WriteNumbers {
            folder,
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
        // From the first write on, the file shows that the folder is in use.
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
        let mut file = self.folder.create(FILE)?;
        file.write_at(0, &bytes)?;
        file.sync()?;
        self.folder.sync()?;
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
    is_sound.then(|| codec::decode(rest).ok())?
}
