//! Writes databases as versions before the log did, for tests.

use std::path::Path;
use std::sync::Arc;

use biglock_base::codec;
use biglock_raft::{Batch, HardState, NodeId, Snapshot, SnapshotHead};
use redb::{Builder, Database, Durability, Table, WriteTransaction};

use crate::disk::files::RealDirectory;
use crate::disk::log::state::{Change, Progress, State};
use crate::disk::log::write_numbers::WriteNumbers;
use crate::redb_import::database::CACHE;
use crate::redb_import::migration::DATABASE;
use crate::redb_import::tables::{HEAD, LOG, SNAPSHOT, STATE, read_state};

/// The size of a block of a snapshot, in bytes. Redb stores a value in a power of two of pages, and
/// needs a few bytes of them itself.
pub const BLOCK: usize = (1 << 20) - 512;

/// The storage of an earlier version, in a directory.
pub struct OldStorage {
    pub database: Database,
    pub state: State,
    writes: WriteNumbers,
}

impl OldStorage {
    /// Creates the storage of a new node, or opens an existing one.
    pub fn open(dir: &Path, id: NodeId) -> OldStorage {
        let file = dir.join(DATABASE);
        let new = !file.exists();
        let database = Builder::new().set_cache_size(CACHE).create(file).unwrap();
        let mut state = State::new(id);
        if new {
            let nothing = Batch::new(HardState::default());
            commit(&database, &state, &state, &nothing).unwrap();
        } else {
            state = read_state(&database, id).unwrap();
        }
        OldStorage::over(database, state, dir)
    }

    /// Uses this database, and the directory for the file with the numbers of the writes.
    pub fn over(database: Database, state: State, dir: &Path) -> OldStorage {
        let dir = RealDirectory::make(dir).unwrap();
        let (writes, _) = WriteNumbers::open(Arc::new(dir)).unwrap();
        OldStorage {
            database,
            state,
            writes,
        }
    }

    /// Writes a batch, durably, completely or not at all.
    pub fn write(&mut self, batch: &Batch) -> Result<(), redb::Error> {
        let change = Change::from(batch.clone());
        let mut next = self.state.clone();
        next.advance(&change, self.state.now.after(&change).unwrap());
        self.writes.begin(next.now.writes, &change).unwrap();
        commit(&self.database, &self.state, &next, batch)?;
        self.writes.acknowledge(next.now.writes).unwrap();
        self.state = next;
        Ok(())
    }
}

/// The record of format 3.
fn encode(state: &State) -> Vec<u8> {
    codec::encode(&(3_u8, state.node, state.now, &state.founders))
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
        .insert((), encode(after).as_slice())?;
    if let Some(snapshot) = &batch.snapshot {
        put(&mut transaction.open_table(SNAPSHOT)?, snapshot)?;
    }
    if batch.snapshot.is_some() || batch.log.is_some() {
        write_log(&transaction, &before.now, &after.now, batch)?;
    }
    Ok(transaction.commit()?)
}

fn write_log(
    transaction: &WriteTransaction,
    before: &Progress,
    after: &Progress,
    batch: &Batch,
) -> Result<(), redb::Error> {
    let first = |state: &Progress| state.snapshot.index + 1;
    // The existing entries before this index stay.
    let end = batch.log.as_ref().map_or(u64::MAX, |suffix| suffix.first);
    let stay = first(after).max(first(before))..end.min(before.last + 1);
    if stay.is_empty() && first(before) <= before.last {
        transaction.delete_table(LOG)?;
    }
    let mut table = transaction.open_table(LOG)?;
    if !stay.is_empty() {
        if first(before) < stay.start {
            table.retain_in(..stay.start, |_, _| false)?;
        }
        if stay.end <= before.last {
            table.retain_in(stay.end.., |_, _| false)?;
        }
    }
    if let Some(suffix) = &batch.log {
        // Entries that the snapshot contains are not stored again.
        for (index, entry) in (suffix.first..).zip(&suffix.entries) {
            if index >= first(after) {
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
    for (number, block) in (HEAD + 1..).zip(snapshot.data.chunks(BLOCK)) {
        table.insert(number, block)?;
    }
    Ok(())
}
