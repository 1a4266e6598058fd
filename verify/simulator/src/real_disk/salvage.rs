//! Salvages and recovers copies of a node's data directory, with the library code that
//! `biglock recover` uses. A copy taken from a running node contains what killing the process would
//! leave behind.

use std::path::Path;
use std::sync::Arc;

use biglock::backup::only_member;
use biglock::disk_parts::{Salvaged, salvage_in};
use biglock::{NodeId, Position, Storage, StorageError, Stored};
use biglock_doubles::disk::FakeDisk;

use super::{RealDisk, outside, summary};
use crate::disk::read_snapshot;

/// A copy of a directory after it was salvaged. Its storage is open.
pub(crate) struct SalvagedCopy {
    disk: RealDisk,
    pub(crate) stored: Stored,
    pub(crate) report: Option<Salvaged>,
}

impl RealDisk {
    /// Copies the data directory, damages one file of the copy if `with_damage` is set, and
    /// salvages the copy. Checks the result against the data that the storage has `acknowledged`.
    /// Returns `None` if salvage legitimately refuses the damaged copy.
    pub(crate) fn salvage_copy(
        &mut self,
        id: NodeId,
        acknowledged: &Stored,
        with_damage: bool,
    ) -> Option<SalvagedCopy> {
        let mut disk = self.copy();
        let damaged = with_damage.then(|| disk.damage_a_file());
        let what = format!("salvaging {id} with the damage {damaged:?}");
        let is_snapshot_damaged = damaged
            .as_ref()
            .is_some_and(|name| name.starts_with("snapshot-"));
        let is_end_damaged = damaged == Some(self.last_segment());
        let may_refuse = |why: String| {
            let lacks_snapshot = is_snapshot_damaged || acknowledged.snapshot.is_none();
            why.contains("it is of format") || (lacks_snapshot && why.contains("use a backup"))
        };
        let dir = Arc::new(disk.dir.clone());
        let report = match salvage_in(dir, Path::new("copy"), id, self.sizes) {
            Ok(report) => report,
            Err(why) if with_damage && may_refuse(why.to_string()) => return None,
            Err(why) => panic!("{what} fails: {why}"),
        };
        let stored = disk.read_all(id);
        let stored = stored.unwrap_or_else(|why| panic!("{what} leaves unreadable data: {why}"));
        assert!(
            self.has_held(&stored),
            "{what} gives a log that the node never held: {}",
            summary(&stored)
        );
        let covers = |whole: &Stored| {
            stored.log.contains(whole.log.last()) || stored.log.before() > whole.log.before()
        };
        let is_whole = covers(acknowledged) || covers(&self.attempted);
        let end = acknowledged
            .log
            .last()
            .index
            .min(self.attempted.log.last().index);
        let is_true = match &report {
            // Salvage reported no damage, so nothing may be missing. The exception is damage to the
            // last segment after a power failure, which salvage cannot tell from a torn write.
            None => {
                self.is_intact(acknowledged, &stored) || (is_end_damaged && self.has_lost_power)
            }
            Some(_) if !with_damage => self.has_had_damage && is_whole,
            // The report must not understate the loss. Unless the last segment is damaged, its
            // records tell salvage where the log really ended.
            Some(report) => {
                report.kept == stored.log.last().index
                    && (is_end_damaged || end <= report.known)
                    && (is_whole || !is_snapshot_damaged || report.kept < report.known)
            }
        };
        assert!(
            is_true,
            "{what} wrongly reports {report:?}: it keeps {} of {}",
            summary(&stored),
            summary(acknowledged)
        );
        Some(SalvagedCopy {
            disk,
            stored,
            report,
        })
    }

    /// Copies the files that `biglock recover` copies.
    fn copy(&mut self) -> RealDisk {
        let dir = FakeDisk::with_seed(self.random.u64(..));
        let numbers = Some("biglock.writes").filter(|name| self.dir.file(name).is_some());
        for name in self.data_files().iter().map(String::as_str).chain(numbers) {
            dir.put(name, &self.dir.content(name));
        }
        RealDisk {
            dir,
            sizes: self.sizes,
            ..RealDisk::new(self.random.fork())
        }
    }

    /// Opens and loads the directory, and verifies the data of its snapshot.
    fn read_all(&mut self, id: NodeId) -> Result<Stored, StorageError> {
        let storage = self.open(id)?;
        let store = storage.snapshot_store();
        let stored = storage.load(&outside())?;
        if let Some((store, snapshot)) = store.zip(stored.snapshot.as_ref()) {
            read_snapshot(&*store, snapshot.last)?;
        }
        Ok(stored)
    }

    /// Whether the log in `stored` is a prefix of a log that the node held at some time.
    fn has_held(&self, stored: &Stored) -> bool {
        stored.log.iter().all(|(index, entry)| {
            let (term, previous) = (
                entry.term,
                stored.log.term_at(index - 1).unwrap_or_default(),
            );
            self.held.get(&Position { term, index }) == Some(&(previous, entry.clone()))
        })
    }
}

impl SalvagedCopy {
    /// Makes node `id` the only member of a new cluster. Returns the recovered data directory and
    /// its contents.
    pub(crate) fn recover(
        self,
        id: NodeId,
        original: &RealDisk,
    ) -> Result<(RealDisk, Stored), StorageError> {
        let SalvagedCopy {
            mut disk,
            mut stored,
            ..
        } = self;
        stored.identity = disk.storage().identity(&outside())?;
        let dir = stored.identity.as_ref().expect("it has an identity").folder;
        let batch = only_member(&stored, None, (id, dir), Default::default());
        disk.held = original.held.clone();
        disk.record(stored);
        disk.write(&batch)?;
        let stored = disk.attempted.clone();
        Ok((disk, stored))
    }
}
