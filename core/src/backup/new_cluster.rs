//! Begins a new cluster from a backup.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use super::error::BackupError;
use super::format::{BackupInfo, Blocks};
use crate::node::{encode_sessions, read_sessions};
use crate::raft::{ClusterId, Registry, RegistryAt, StateVersion};
use crate::{
    Batch, HardState, Members, NodeId, Outside, Position, Snapshot, SnapshotHead, Storage,
    StorageError,
};

/// Writes a backup to a new storage, as the state of a new cluster whose only member is node `id`.
/// Start that node with this storage and `Config::new(id, [id])`, and then add the other members.
/// They may have any numbers.
///
/// If the storage has an [identity](Storage::identity), the cluster gets a new one, so its nodes
/// and those of the former cluster refuse each other. This function calls [`Storage::load`], so a
/// storage that can be loaded only once must be opened again for the node.
///
/// # Errors
/// If the backup cannot be read or is damaged, or the storage is not empty or fails. The storage
/// contains nothing of the backup then.
pub fn restore(
    input: impl Read,
    storage: &mut (impl Storage + ?Sized),
    id: impl Into<NodeId>,
) -> Result<BackupInfo, BackupError> {
    let mut data = Data::of(Blocks::open(input)?);
    let restored = write_storage(&mut data, storage, id.into());
    match data.failure {
        Some(cause) => Err(cause),
        None => restored.map(|()| data.blocks.head.info()),
    }
}

fn write_storage(
    data: &mut Data<impl Read>,
    storage: &mut (impl Storage + ?Sized),
    id: NodeId,
) -> Result<(), BackupError> {
    let outside = Outside::caller();
    let store = storage.snapshot_store();
    let stored = storage.load(&outside)?;
    let has_entries = stored.log.last() != Position::default();
    if stored.founders.is_some() || stored.hard_state != HardState::default() || has_entries {
        return Err(BackupError::NotEmpty);
    }
    let (last, time) = (data.blocks.head.last, data.blocks.head.time);
    let registry = storage.identity(&outside)?.map(|identity| {
        let cluster = ClusterId(identity.folder.0);
        let folders = BTreeMap::from([(id, Some(identity.folder))]);
        (last.index, Registry { cluster, folders })
    });
    let sessions = replace_registry(data, registry.clone())?;
    let mut write = |output: &mut dyn Write| {
        output.write_all(&sessions)?;
        io::copy(data, output).map(drop)
    };
    let members = Members::voting([id]);
    let head = SnapshotHead {
        last,
        time,
        members: members.clone(),
        length: 0,
    };
    let mut in_memory = Vec::new();
    let length = match store {
        Some(store) => Some(store.save(&head, &mut write)?),
        None => {
            write(&mut in_memory).map_err(|why| StorageError::new(why.to_string()))?;
            None
        }
    };
    let (term, voted_for) = (last.term, None);
    let mut batch = Batch::new(HardState { term, voted_for })
        .with_founders(members)
        .with_snapshot(Snapshot {
            last,
            time,
            members: head.members,
            data: in_memory.into(),
        });
    (batch.snapshot_length, batch.registry) = (length, registry);
    Ok(storage.write(&outside, batch)?)
}

/// Reads the beginning of the snapshot, and returns it with the identity of the new cluster. So a
/// node that joins receives nothing about the former members.
fn replace_registry(
    data: &mut dyn Read,
    registry: Option<RegistryAt>,
) -> Result<Vec<u8>, BackupError> {
    let sessions = read_sessions(data).map_err(|why| BackupError::Invalid(why.to_string()))?;
    let version = match registry {
        Some(_) => sessions.version().max(StateVersion::REGISTRY),
        None => sessions.version(),
    };
    let sessions = sessions.with_version(version).with_registry(registry);
    Ok(encode_sessions(&sessions))
}

/// The data of the snapshot in a backup. It keeps the cause of a failure, which its readers would
/// take for one of the disk.
struct Data<R> {
    blocks: Blocks<R>,
    /// How many bytes at the end of the current block were not returned yet.
    unread: usize,
    failure: Option<BackupError>,
}

impl<R> Data<R> {
    fn of(blocks: Blocks<R>) -> Data<R> {
        Data {
            blocks,
            unread: 0,
            failure: None,
        }
    }
}

impl<R: Read> Read for Data<R> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        if self.unread == 0 && self.failure.is_none() {
            match self.blocks.advance() {
                Ok(true) => self.unread = self.blocks.data().len(),
                Ok(false) => return Ok(0),
                Err(why) => self.failure = Some(why),
            }
        }
        if self.failure.is_some() {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let block = self.blocks.data();
        let length = (&block[block.len() - self.unread..]).read(output)?;
        self.unread -= length;
        Ok(length)
    }
}
