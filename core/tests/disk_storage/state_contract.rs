//! `check_state_on_disk`: correct states pass, and each wrong one fails for its reason.

mod cycles;
mod replicas;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use biglock::contract::{Violation, check_state_on_disk};
use biglock::{Applied, Bookmark, BoxError, Bytes, RestoreError, StateMachine, codec};
use serde::{Deserialize, Serialize};

use crate::dir;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    // The correct ones.
    Plain,
    HoldsALock,
    StoresEveryFourthBatch,
    DataFileBeforeJournal,
    // The wrong ones.
    InMemory,
    NeverStoresBookmarks,
    NeverStoresData,
    BookmarksOnDrop,
    AllOnDrop,
    BookmarksOneBatchLate,
    OnlyTheLatestBookmark,
    OnlyReplacingBookmarks,
    SkipsEmptyBatches,
    NeverDeletes,
    CutsBookmarks,
    BookmarksAsText,
    SortsAsText,
    NarrowIndexes,
    ReturnsOnly1000,
    StoresInApply,
    CommitsOnDrop,
    TwoTransactions,
    TwoOpenFiles,
    TwoReplacedFiles,
    StoresInRestore,
    NoBookmarkWithRestore,
    MergesSnapshots,
}

#[derive(Serialize, Deserialize)]
enum Change {
    Data(Vec<Bytes>),
    /// The data is in the other file, which has this length.
    DataUntil(u64),
    DeleteBookmarks,
    Bookmark(u64, Bytes),
}

/// A list of commands. Each transaction is one record at the end of a journal.
struct List {
    kind: Kind,
    dir: PathBuf,
    files: [File; 2],
    commands: Vec<Bytes>,
    bookmarks: BTreeMap<u64, Bytes>,
    /// The changes that are not yet written.
    held: Vec<Change>,
    batches: u64,
    is_changed: bool,
    is_restored: bool,
}

const FILES: [&str; 2] = ["journal", "data"];

/// The whole records at the beginning of these bytes.
fn records(mut bytes: &[u8]) -> Vec<Change> {
    let mut changes = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk()
        && let Some((record, rest)) = rest.split_at_checked(usize::from_be_bytes(*length))
    {
        changes.extend(codec::decode::<Vec<Change>>(record).unwrap());
        bytes = rest;
    }
    changes
}

fn record(changes: &[Change]) -> Vec<u8> {
    let bytes = codec::encode(&changes);
    [&bytes.len().to_be_bytes(), &bytes[..]].concat()
}

impl List {
    fn open(kind: Kind, dir: &Path) -> Result<List, BoxError> {
        let open = |name| {
            File::options()
                .create(true)
                .append(true)
                .open(dir.join(name))
        };
        let files = [open(FILES[0])?, open(FILES[1])?];
        // Windows cannot lock a file that is open only to append.
        if kind == Kind::HoldsALock && cfg!(unix) {
            files[1].try_lock()?;
        }
        let (journal, data) = (fs::read(dir.join(FILES[0]))?, fs::read(dir.join(FILES[1]))?);
        let mut changes = records(&journal);
        let until = changes.iter().rev().find_map(|change| match change {
            Change::DataUntil(length) => Some(*length as usize),
            _ => None,
        });
        changes.extend(records(match kind {
            Kind::DataFileBeforeJournal => data.get(..until.unwrap_or(0)).ok_or("no data")?,
            _ => &data,
        }));
        let (mut commands, mut bookmarks) = (Vec::new(), BTreeMap::new());
        for change in changes {
            match change {
                Change::Data(all) => commands = all,
                Change::DataUntil(_) => {}
                Change::DeleteBookmarks => bookmarks.clear(),
                Change::Bookmark(index, bytes) => drop(bookmarks.insert(index, bytes)),
            }
        }
        Ok(List {
            kind,
            dir: dir.into(),
            files,
            commands,
            bookmarks,
            held: Vec::new(),
            batches: 0,
            is_changed: false,
            is_restored: false,
        })
    }

    fn commit(&mut self, file: usize, changes: &[Change]) {
        self.files[file].write_all(&record(changes)).unwrap();
    }

    /// As `commit`, but replaces the file.
    fn replace(&self, file: usize, changes: &[Change]) -> Result<(), BoxError> {
        let (path, new) = (self.dir.join(FILES[file]), self.dir.join("new"));
        fs::write(&new, [fs::read(&path)?, record(changes)].concat())?;
        Ok(fs::rename(new, path)?)
    }

    fn commit_data(&mut self, file: usize) {
        self.commit(file, &[Change::Data(self.commands.clone())]);
    }

    fn commit_held(&mut self) {
        let held = std::mem::take(&mut self.held);
        self.commit(0, &held);
    }

    /// The changes that store a bookmark.
    fn changes(&self, bookmark: &Bookmark) -> Vec<Change> {
        use Kind::*;
        let (mut index, mut bytes) = (bookmark.index, bookmark.bytes.clone());
        let mut replaces = bookmark.replaces_earlier;
        match self.kind {
            NeverStoresBookmarks => return Vec::new(),
            OnlyReplacingBookmarks if !replaces => return Vec::new(),
            SkipsEmptyBatches if !self.is_changed => return Vec::new(),
            NoBookmarkWithRestore if self.is_restored => return Vec::new(),
            OnlyTheLatestBookmark => replaces = true,
            NeverDeletes => replaces = false,
            CutsBookmarks => bytes.truncate(65_535),
            BookmarksAsText => bytes = String::from_utf8_lossy(&bytes).into_owned().into(),
            NarrowIndexes => index = u64::from(index as u32),
            _ => {}
        }
        let delete = replaces.then_some(Change::DeleteBookmarks);
        Vec::from_iter(delete.into_iter().chain([Change::Bookmark(index, bytes)]))
    }
}

impl StateMachine for List {
    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        let mut all = Vec::from_iter(self.bookmarks.clone());
        match self.kind {
            Kind::InMemory => return Ok(None),
            Kind::SortsAsText => all.sort_by_key(|(index, _)| index.to_string()),
            Kind::ReturnsOnly1000 => all.truncate(1000),
            _ => {}
        }
        Ok(Some(all.into_iter().map(|(_, bytes)| bytes).collect()))
    }

    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        self.commands.push(Bytes::copy_from_slice(command));
        self.is_changed = true;
        if self.kind == Kind::StoresInApply {
            self.commit_data(0);
        }
        Bytes::new()
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        use Kind::*;
        let mut changes = self.changes(bookmark);
        let data = self.is_changed.then(|| Change::Data(self.commands.clone()));
        let mut data = Vec::from_iter(data);
        (self.is_changed, self.is_restored) = (false, false);
        self.batches += 1;
        match self.kind {
            StoresEveryFourthBatch | AllOnDrop => {
                self.held.extend(data.into_iter().chain(changes));
                if self.kind != AllOnDrop && self.batches.is_multiple_of(4) {
                    self.commit_held();
                }
            }
            DataFileBeforeJournal => {
                self.commit(1, &data);
                changes.push(Change::DataUntil(self.files[1].metadata()?.len()));
                self.commit(0, &changes);
            }
            NeverStoresData => self.commit(0, &changes),
            BookmarksOnDrop => {
                self.commit(0, &data);
                self.held.extend(changes);
            }
            BookmarksOneBatchLate => {
                data.extend(std::mem::replace(&mut self.held, changes));
                self.commit(0, &data);
            }
            TwoTransactions | TwoOpenFiles => {
                self.commit(usize::from(self.kind == TwoOpenFiles), &data);
                self.commit(0, &changes);
            }
            TwoReplacedFiles => {
                self.replace(1, &data)?;
                self.replace(0, &changes)?;
            }
            _ => {
                data.extend(changes);
                self.commit(0, &data);
            }
        }
        Ok(())
    }

    fn snapshot(&mut self) -> Bytes {
        codec::encode(&self.commands).into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        if self.kind != Kind::MergesSnapshots {
            self.commands.clear();
        }
        let commands: Vec<Bytes> = codec::decode(snapshot).unwrap();
        self.commands.extend(commands);
        (self.is_changed, self.is_restored) = (true, true);
        if self.kind == Kind::StoresInRestore {
            self.commit_data(0);
        }
        Ok(())
    }
}

impl Drop for List {
    fn drop(&mut self) {
        self.commit_held();
        if self.kind == Kind::CommitsOnDrop {
            self.commit_data(0);
        }
    }
}

fn check(kind: Kind) -> Result<(), Violation> {
    let open = |dir: &Path| List::open(kind, dir);
    check_state_on_disk(dir(), open, |number| number.to_string(), List::snapshot)
}

#[test]
fn correct_states_pass() {
    use Kind::*;
    for kind in [
        Plain,
        HoldsALock,
        StoresEveryFourthBatch,
        DataFileBeforeJournal,
    ] {
        check(kind).unwrap_or_else(|why| panic!("{kind:?}: {why}"));
    }
}

#[test]
fn each_wrong_state_fails_for_its_reason() {
    use Kind::*;
    for (kind, rule, observed) in [
        (InMemory, "returns `Some`", "`None`"),
        (
            NeverStoresBookmarks,
            "stores its bookmark",
            "no bookmark is",
        ),
        (NeverStoresData, "the whole batch", "lose commands"),
        (BookmarksOnDrop, "or the drop", "commands twice"),
        (AllOnDrop, "or the drop", "none of the batches"),
        (BookmarksOneBatchLate, "not a later call", "commands twice"),
        (OnlyTheLatestBookmark, "is kept", "is missing"),
        (OnlyReplacingBookmarks, "stores its bookmark", "twice"),
        (SkipsEmptyBatches, "is kept", "has no command"),
        (NeverDeletes, "deletes the earlier", "was not deleted"),
        (CutsBookmarks, "whole", "only in part: 65535 of"),
        (BookmarksAsText, "unchanged", "no bookmark had"),
        (SortsAsText, "in the order", "several batches"),
        (NarrowIndexes, "64-bit", "index 2^32"),
        (ReturnsOnly1000, "not cut off", "1,100 batches"),
        (StoresInApply, "before `end_batch`", "no finished batch"),
        (CommitsOnDrop, "undoes", "no finished batch"),
        (TwoTransactions, "not apart", "appends to `journal`"),
        (TwoOpenFiles, "not apart", "only one of"),
        (TwoReplacedFiles, "not apart", "failed write to `journal`"),
        (StoresInRestore, "restored snapshot", "before `end_batch`"),
        (NoBookmarkWithRestore, "with the next bookmark", "`restore`"),
        (MergesSnapshots, "replaces the whole state", "`restore`"),
    ] {
        // Windows neither replaces an open file nor resets the time of one that is open to read.
        if cfg!(windows) && rule == "not apart" {
            continue;
        }
        let Err(found) = check(kind) else {
            panic!("{kind:?} passes");
        };
        let fits = found.rule.contains(rule) && found.observed.contains(observed);
        assert!(fits, "{kind:?}: {found}");
    }
}

#[test]
fn a_check_that_could_find_nothing_fails() {
    let (open, command) = (|path: &Path| List::open(Kind::Plain, path), |_| "x");
    let blind = check_state_on_disk(dir(), open, command, |_| ()).unwrap_err();
    assert!(blind.rule.contains("change the contents"), "{blind}");

    let elsewhere = dir();
    let open = |_: &Path| List::open(Kind::Plain, elsewhere.path());
    let outside = check_state_on_disk(dir(), open, command, List::snapshot).unwrap_err();
    assert!(outside.rule.contains("in its directory"), "{outside}");
}
