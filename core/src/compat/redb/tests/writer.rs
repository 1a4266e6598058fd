//! Writes databases as versions before the log did, for tests.

use std::path::Path;
use std::sync::Arc;

use redb::{Builder, Database, Durability, Table, WriteTransaction};

use super::{LOG, SNAPSHOT, STATE, State, VERSION};
use crate::codec;
use crate::raft::{Batch, HardState, NodeId, Snapshot, SnapshotHead};
use crate::storage::disk::files::RealFolder;
use crate::storage::disk::migration::DATABASE;
use crate::storage::disk::writes::Writes;
use crate::storage::redb::CACHE;
use crate::storage::redb::snapshot::{HEAD, PIECE};

/// The storage of an earlier version, in a folder.
pub struct OldStorage {
    pub database: Database,
    pub state: State,
    writes: Writes,
}

impl OldStorage {
    /// Creates the storage of a new node, or opens an existing one.
    pub fn open(folder: &Path, id: NodeId) -> OldStorage {
        let file = folder.join(DATABASE);
        let new = !file.exists();
        let database = Builder::new().set_cache_size(CACHE).create(file).unwrap();
        let mut state = State::new(id);
        if new {
            let nothing = Batch::new(HardState::default());
            commit(&database, &state, &state, &nothing).unwrap();
        } else {
            state = super::read_state(&database, id).unwrap();
        }
        OldStorage::over(database, state, folder)
    }

    /// Uses this database, and the folder for the file with the numbers of the writes.
    pub fn over(database: Database, state: State, folder: &Path) -> OldStorage {
        let folder = RealFolder::make(folder).unwrap();
        let (writes, _) = Writes::open(Arc::new(folder)).unwrap();
        OldStorage {
            database,
            state,
            writes,
        }
    }

    /// Writes a batch, durably, completely or not at all.
    pub fn write(&mut self, batch: &Batch) -> Result<(), redb::Error> {
        let next = self.state.after(batch).unwrap();
        self.writes
            .begin(next.writes, &batch.clone().into())
            .unwrap();
        commit(&self.database, &self.state, &next, batch)?;
        self.writes.acknowledge(next.writes).unwrap();
        self.state = next;
        Ok(())
    }
}

impl State {
    /// The state after this batch.
    ///
    /// # Errors
    /// If the log would have a gap.
    fn after(&self, batch: &Batch) -> Result<State, String> {
        let mut next = self.clone();
        next.hard_state = batch.hard_state;
        next.writes += 1;
        if batch.founders.is_some() {
            next.founders.clone_from(&batch.founders);
        }
        if let Some(snapshot) = &batch.snapshot {
            if snapshot.last.index < self.snapshot.index.max(1) {
                return Err(format!(
                    "a snapshot up to entry {} can't take the place of one up to entry {}",
                    snapshot.last.index, self.snapshot.index
                ));
            }
            next.snapshot = snapshot.last;
            next.last = next.last.max(snapshot.last.index);
        }
        if let Some(suffix) = &batch.log {
            if suffix.first == 0 || suffix.first > next.last + 1 {
                return Err(format!(
                    "entry {} can't follow entry {}",
                    suffix.first, next.last
                ));
            }
            let last = suffix.first - 1 + suffix.entries.len() as u64;
            next.last = last.max(next.snapshot.index);
        }
        Ok(next)
    }

    fn encode(&self) -> Vec<u8> {
        let mut value = vec![VERSION];
        value.extend(codec::encode(self));
        value
    }
}

/// Writes one batch, durably, completely or not at all.
fn commit(
    database: &Database,
    before: &State,
    after: &State,
    batch: &Batch,
) -> Result<(), redb::Error> {
    let mut transaction = database.begin_write()?;
    // Both are the defaults, and the node relies on them: the transaction is durable when `commit`
    // returns, after one sync, and a checksum shows after a crash whether the last commit is
    // complete.
    transaction.set_durability(Durability::Immediate)?;
    transaction.set_two_phase_commit(false);
    transaction
        .open_table(STATE)?
        .insert((), after.encode().as_slice())?;
    if let Some(snapshot) = &batch.snapshot {
        put(&mut transaction.open_table(SNAPSHOT)?, snapshot)?;
    }
    if batch.snapshot.is_some() || batch.log.is_some() {
        write_log(&transaction, before, after, batch)?;
    }
    Ok(transaction.commit()?)
}

fn write_log(
    transaction: &WriteTransaction,
    before: &State,
    after: &State,
    batch: &Batch,
) -> Result<(), redb::Error> {
    // The existing entries before this index stay.
    let end = batch.log.as_ref().map_or(u64::MAX, |suffix| suffix.first);
    let stay = after.first().max(before.first())..end.min(before.last + 1);
    if stay.is_empty() && before.first() <= before.last {
        transaction.delete_table(LOG)?;
    }
    let mut table = transaction.open_table(LOG)?;
    if !stay.is_empty() {
        if before.first() < stay.start {
            table.retain_in(..stay.start, |_, _| false)?;
        }
        if stay.end <= before.last {
            table.retain_in(stay.end.., |_, _| false)?;
        }
    }
    if let Some(suffix) = &batch.log {
        // Entries that the snapshot contains are not stored again.
        for (index, entry) in (suffix.first..).zip(&suffix.entries) {
            if index >= after.first() {
                table.insert(index, codec::encode(entry).as_slice())?;
            }
        }
    }
    Ok(())
}

/// Replaces the snapshot. The pages of the old one become free when this is durable.
fn put(table: &mut Table<'_, u64, &[u8]>, snapshot: &Snapshot) -> Result<(), redb::Error> {
    let head = SnapshotHead {
        last: snapshot.last,
        time: snapshot.time,
        members: snapshot.members.clone(),
        length: snapshot.data.len() as u64,
    };
    table.retain(|_, _| false)?;
    table.insert(HEAD, codec::encode(&head).as_slice())?;
    for (number, piece) in (HEAD + 1..).zip(snapshot.data.chunks(PIECE)) {
        table.insert(number, piece)?;
    }
    Ok(())
}
