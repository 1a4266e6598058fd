//! `check_state_on_disk` with commands that repeat in a cycle, one of which undoes the one before.

use std::fs;
use std::path::{Path, PathBuf};

use biglock::contract::{Violation, check_state_on_disk};
use biglock::{Applied, Bookmark, BoxError, Bytes, RestoreError, StateMachine, codec};

use self::Design::*;
use crate::dir;

/// The wrong designs derive the last ID from the newest row, which fails only just after a delete.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Design {
    Correct,
    ReusesIdsAfterRestore,
    ReusesIdsAfterRestart,
}

/// A table whose rows get increasing IDs.
struct Table {
    design: Design,
    path: PathBuf,
    rows: Vec<u16>,
    last_id: u16,
    bookmarks: Vec<Bytes>,
    is_changed: bool,
}

impl Table {
    fn open(design: Design, dir: &Path) -> Result<Table, BoxError> {
        let path = dir.join("table");
        let (rows, last_id, bookmarks) = match fs::read(&path) {
            Ok(bytes) => codec::decode(&bytes)?,
            Err(_) => Default::default(),
        };
        let mut table = Table {
            design,
            path,
            rows,
            last_id,
            bookmarks,
            is_changed: false,
        };
        table.derive_last_id_if(ReusesIdsAfterRestart);
        Ok(table)
    }

    fn derive_last_id_if(&mut self, design: Design) {
        if self.design == design {
            self.last_id = self.rows.last().copied().unwrap_or(0);
        }
    }
}

impl StateMachine for Table {
    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        Ok(Some(self.bookmarks.clone()))
    }

    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        if command == b"delete" {
            self.rows.pop();
        } else {
            self.last_id += 1;
            self.rows.push(self.last_id);
        }
        self.is_changed = true;
        Bytes::new()
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        if bookmark.replaces_earlier {
            self.bookmarks.clear();
        }
        self.bookmarks.push(bookmark.bytes.clone());
        if std::mem::take(&mut self.is_changed) {
            let new = self.path.with_extension("new");
            let bytes = codec::encode(&(&self.rows, self.last_id, &self.bookmarks));
            fs::write(&new, bytes)?;
            fs::rename(new, &self.path)?;
        }
        Ok(())
    }

    fn snapshot(&mut self) -> Bytes {
        codec::encode(&(&self.rows, self.last_id)).into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        (self.rows, self.last_id) = codec::decode(snapshot).unwrap();
        self.derive_last_id_if(ReusesIdsAfterRestore);
        self.is_changed = true;
        Ok(())
    }
}

/// Runs the check with the delete at each place in cycles of several lengths.
fn check_cycles(design: Design, is_expected: impl Fn(&Result<(), Violation>) -> bool) {
    let short = [2, 3, 6].map(|period| (1..period).map(move |place| (period, place)));
    for (period, place) in short.into_iter().flatten().chain([(16, 15)]) {
        let open = |dir: &Path| Table::open(design, dir);
        let command = |number| {
            if number % period == place {
                "delete"
            } else {
                "insert"
            }
        };
        let checked = check_state_on_disk(dir(), open, command, |table| table.rows.clone());
        assert!(is_expected(&checked), "{place} of {period}: {checked:?}");
    }
}

fn breaks(rule: &str) -> impl Fn(&Result<(), Violation>) -> bool {
    move |checked| checked.as_ref().is_err_and(|why| why.rule.contains(rule))
}

#[test]
fn the_commands_of_a_batch_may_cancel_out() {
    check_cycles(Correct, Result::is_ok);
}

#[test]
fn a_snapshot_follows_every_command_of_a_cycle() {
    check_cycles(ReusesIdsAfterRestore, breaks("after a restore"));
}

#[test]
fn a_restart_follows_every_command_of_a_cycle() {
    check_cycles(ReusesIdsAfterRestart, breaks("after a restart"));
}
