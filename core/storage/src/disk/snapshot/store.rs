//! Saves, opens, receives and deletes the snapshots of a directory.

use std::io::{self, Read, Write};
use std::sync::Arc;

use biglock_raft::{PartialSnapshot, Position, Snapshot, SnapshotHead};

use super::blocks::{BlockFile, Receiving, Unfinished};
use super::format::{
    COMPLETE, UNFINISHED, encode_head, name, partial_name, partial_position, position, read_head,
};
use super::stream::{Reader, Writer};
use crate::disk::command_notes;
use crate::disk::error::{damaged, misused, unreadable, unsaved, vanished};
use crate::disk::files::File;
use crate::disk::log::segment;
use crate::disk::shared::{ChangeGuard, Shared};
use crate::disk::space::large_files;
use crate::disk::space::old_files::ReadGuard;
use crate::error::means_no_room;
use crate::{SnapshotData, SnapshotStore, StorageError};

/// The pauses while this node writes its own snapshot, in multiples of the time before them.
/// Several nodes may share a disk, and take their snapshots at the same time.
const PAUSE: u32 = 3;

/// The snapshots in a node's folder.
#[derive(Debug)]
pub(crate) struct Snapshots {
    shared: Shared,
}

impl Snapshots {
    pub(crate) fn new(shared: &Shared) -> Snapshots {
        let shared = shared.clone();
        Snapshots { shared }
    }

    /// The store that a node uses.
    pub(crate) fn store(shared: &Shared) -> Arc<dyn SnapshotStore> {
        Arc::new(Snapshots::new(&shared.for_thread("transfer")))
    }

    /// Writes a snapshot whose data is in memory, durably.
    pub(crate) fn put(&self, snapshot: &Snapshot) -> Result<(), StorageError> {
        let head = SnapshotHead {
            last: snapshot.last,
            time: snapshot.time,
            members: snapshot.members.clone(),
            length: 0,
        };
        self.save(&head, &mut |to| to.write_all(&snapshot.data))?;
        Ok(())
    }

    /// Checks that a complete snapshot is there, and reads its head.
    pub(crate) fn head(&self, last: Position) -> Result<SnapshotHead, StorageError> {
        self.reader(last).map(|(head, _)| head)
    }

    /// Reads all data of a snapshot.
    pub(crate) fn data(&self, last: Position) -> Result<Vec<u8>, StorageError> {
        let (head, mut reader) = self.reader(last)?;
        let mut data = Vec::new();
        data.reserve_exact(usize::try_from(head.length).unwrap_or(0));
        let read = reader.read_to_end(&mut data);
        read.map_err(|error| StorageError::of_read(&error))?;
        Ok(data)
    }

    fn reader(&self, last: Position) -> Result<(SnapshotHead, Reader), StorageError> {
        let name = name(last, COMPLETE);
        let path = self.shared.folder.path(&name);
        // Before the file is opened, so that nothing deletes its data from then on.
        let guard = ReadGuard::begin(&self.shared, &name);
        let mut file = match self.shared.folder.open(&name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(damaged(&path, "it is missing"));
            }
            file => file.map_err(unreadable(&path))?,
        };
        let length = file.length().map_err(unreadable(&path))?;
        let (head, begin) = read_head(&mut *file, &path)?;
        let blocks = self.blocks(file, begin);
        let (expected, index) = (blocks.end(head.length), head.last.index);
        if head.last != last || length != expected {
            let what = format!("it has {length} bytes instead of {expected}, up to entry {index}");
            return Err(damaged(&path, what));
        }
        let reader = Reader::new(blocks, path, head.length, guard);
        Ok((head, reader))
    }

    fn blocks(&self, file: Box<dyn File>, begin: u64) -> BlockFile {
        let size = self.shared.sizes.piece;
        BlockFile { file, begin, size }
    }

    /// Deletes everything but the snapshot `last`, and what may be received of a later one.
    pub(crate) fn delete_others(&self, last: Position) -> io::Result<()> {
        self.delete(|name| {
            position(name, COMPLETE).is_some_and(|position| position != last)
                || position(name, UNFINISHED).is_some()
                || partial_position(name).is_some_and(|(part, _)| part.index <= last.index)
        })
    }

    fn delete(&self, which: impl Fn(&str) -> bool) -> io::Result<()> {
        let names = self.shared.folder.names()?;
        let mut old = names.iter().filter(|name| which(name));
        old.try_for_each(|name| large_files::remove(&self.shared, name))
    }

    /// Writes the head at the beginning of a file. The blocks follow it.
    fn write_head(&self, mut file: Box<dyn File>, head: &SnapshotHead) -> io::Result<BlockFile> {
        let bytes = encode_head(head);
        file.write_at(0, &bytes)?;
        Ok(self.blocks(file, bytes.len() as u64))
    }

    /// Writes the last block, and checks that room is left behind it. The log needs that room until
    /// it has named this snapshot, and the files that this one replaces are freed.
    fn finish(&self, changing: &ChangeGuard, mut data: Unfinished) -> io::Result<Box<dyn File>> {
        changing.continues(data.shortages)?;
        let (shared, length) = (&self.shared, data.length());
        let end = data.blocks.end(length);
        Writer::new(shared, &mut data).finish()?;
        let mut file = data.blocks.file;
        if length >= shared.sizes.piece as u64 {
            let headroom = length.min(shared.sizes.headroom);
            large_files::extend(shared, &mut *file, end + headroom, &mut data.pacer)?;
        }
        large_files::shorten(shared, file, end)
    }

    /// Makes a written file durable, and gives it its final name.
    fn publish(&self, mut file: Box<dyn File>, from: &str, last: Position) -> io::Result<()> {
        file.sync()?;
        self.shared.folder.rename(from, &name(last, COMPLETE))?;
        // The names of the log share this sync, so no cause makes its failure harmless.
        let synced = self.shared.folder.sync();
        synced.map_err(|error| io::Error::other(error.to_string()))
    }

    /// Removes a failed file. After a failed sync, the cache may have bytes that the disk does
    /// not have, and the next sync succeeds. So no later start may continue the file.
    ///
    /// After a lack of room the node continues. So the file is freed in parts.
    fn discard(&self, name: &str, why: &io::Error) {
        if means_no_room(why) {
            let _ = large_files::remove(&self.shared, name);
        } else {
            let _ = self.shared.folder.remove(name);
        }
    }

    fn write_new(
        &self,
        name: &str,
        head: &SnapshotHead,
        state: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<u64> {
        let shared = &self.shared;
        let changing = shared.change()?;
        let blocks = self.write_head(shared.folder.create(name)?, head)?;
        let shortages = changing.shortages;
        drop(changing);
        let mut data = Unfinished::new(blocks, 0, shared.pacer(), shortages);
        data.pacer.pause = PAUSE;
        state(&mut Writer::new(shared, &mut data))?;
        let changing = shared.change()?;
        let mut head = head.clone();
        head.length = data.length();
        let mut file = self.finish(&changing, data)?;
        // The length has a fixed width.
        file.write_at(0, &encode_head(&head))?;
        self.publish(file, name, head.last)?;
        Ok(head.length)
    }

    /// Replaces all partial snapshots by an empty one.
    fn begin_receiving(
        &self,
        changing: &ChangeGuard,
        name: &str,
        new: &PartialSnapshot,
    ) -> io::Result<Receiving> {
        self.delete(|name| partial_position(name).is_some())?;
        let blocks = self.write_head(self.shared.folder.create(name)?, &new.head)?;
        Ok(Receiving {
            term: new.term,
            head: new.head.clone(),
            data: Unfinished::new(blocks, 0, self.shared.pacer(), changing.shortages),
        })
    }

    /// Exchanges the snapshot that is being received. Call it during a [change](Shared::change), so
    /// that a closed storage keeps no file open.
    fn swap_receiving(&self, new: Option<Receiving>) -> Option<Receiving> {
        self.shared.enter("exchange the partial snapshot", |state| {
            std::mem::replace(&mut state.receiving, new)
        })
    }
}

impl SnapshotStore for Snapshots {
    fn save(
        &self,
        head: &SnapshotHead,
        state: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StorageError> {
        let unfinished = name(head.last, UNFINISHED);
        let own = Snapshots::new(&self.shared.for_thread("snapshot"));
        own.write_new(&unfinished, head, state).map_err(|error| {
            // Otherwise the log deletes the file, or the next start.
            if let Ok(_changing) = own.shared.change() {
                own.discard(&unfinished, &error);
            }
            unsaved(&self.shared.folder.path(&unfinished))(error)
        })
    }

    fn open(&self, last: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        let (_, reader) = self.reader(last)?;
        Ok(Box::new(reader))
    }

    fn receive(&self, so_far: &PartialSnapshot, chunk: &[u8]) -> Result<(), StorageError> {
        let (term, head, received) = (so_far.term, &so_far.head, so_far.received);
        let partial = partial_name(head.last, term);
        let path = self.shared.folder.path(&partial);
        let changing = self.shared.change().map_err(unsaved(&path))?;
        let mut receiving = self.swap_receiving(None);
        if received == 0 {
            drop(receiving);
            let begun = self.begin_receiving(&changing, &partial, so_far);
            let begun = begun.inspect_err(|why| self.discard(&partial, why));
            receiving = Some(begun.map_err(unsaved(&path))?);
        }
        let continues = |known: &&mut Receiving| {
            (known.term, &known.head, known.data.length()) == (term, head, received)
        };
        let written = match receiving.as_mut().filter(continues) {
            Some(known) => Writer::new(&self.shared, &mut known.data)
                .write_all(chunk)
                .inspect_err(|why| self.discard(&partial, why))
                .map_err(unsaved(&path)),
            None => {
                let what = format!("the chunk at {received} does not continue it");
                Err(misused(&path, what))
            }
        };
        // A deleted file keeps its room until it is closed.
        self.swap_receiving(receiving.filter(|known| known.data.failure.is_none()));
        written
    }

    fn complete(&self, head: &SnapshotHead) -> Result<(), StorageError> {
        let path = self.shared.folder.path(&name(head.last, COMPLETE));
        let changing = self.shared.change().map_err(unsaved(&path))?;
        let whole = |known: &Receiving| (&known.head, known.data.length()) == (head, head.length);
        let Some(received) = self.swap_receiving(None).filter(whole) else {
            return Err(misused(&path, "it has not been received"));
        };
        let partial = partial_name(head.last, received.term);
        self.finish(&changing, received.data)
            .and_then(|file| self.publish(file, &partial, head.last))
            .inspect_err(|why| self.discard(&partial, why))
            .map_err(unsaved(&self.shared.folder.path(&partial)))
    }

    /// Writes to an open file succeed after its name was deleted, but they end with the process. So
    /// this checks that the folder, and the segment to which the storage appends, have their names.
    /// Other errors of the system prove no loss, and are left to the next write.
    fn check_files(&self) -> Result<(), StorageError> {
        let (shared, folder) = (&self.shared, &*self.shared.folder);
        let last_segment = || {
            shared.enter("find the last segment", |state| {
                Some(state.last_segment).filter(|_| !state.closed)
            })
        };
        let Some(first) = last_segment() else {
            return Ok(());
        };
        if !folder.is_in_place() {
            return Err(vanished(&folder.path("")));
        }
        if first == 0 {
            // The folder has only snapshots, beside the log of another storage.
            return Ok(());
        }
        let name = segment::name(first);
        let opened = folder.open(&name);
        let is_missing = opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        // The storage itself may have begun another segment meanwhile, and deleted this one.
        if is_missing && last_segment() == Some(first) {
            Err(vanished(&folder.path(&name)))
        } else {
            Ok(())
        }
    }

    fn load_command_notes(&self) -> Option<Vec<u8>> {
        Some(command_notes::read(&*self.shared.folder).unwrap_or_default())
    }

    fn save_command_notes(&self, notes: &[u8]) -> io::Result<()> {
        let _changing = self.shared.for_thread("apply").change()?;
        command_notes::write(&*self.shared.folder, notes)
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        let changing = self.shared.change().ok()?;
        let (folder, size) = (&self.shared.folder, self.shared.sizes.piece as u64);
        let names = folder.names().ok()?;
        let (name, (_, term)) = names
            .iter()
            .find_map(|name| Some((name, partial_position(name)?)))?;
        let path = folder.path(name);
        let mut file = folder.open(name).ok()?;
        // This fails if the system could not write the file earlier. Its cache may still have the
        // bytes.
        file.sync()
            .inspect_err(|why| self.discard(name, why))
            .ok()?;
        let length = file.length().ok()?;
        let (head, begin) = read_head(&mut *file, &path).ok()?;
        let blocks = self.blocks(file, begin);
        // At least one byte is missing, so that another chunk arrives and completes it.
        let max = head.length.saturating_sub(1) / size;
        let whole = blocks.whole_blocks(length).min(max);
        let guard = ReadGuard::begin(&self.shared, name);
        let mut reader = Reader::new(blocks, path, head.length, guard);
        let sound = (0..whole).take_while(|number| reader.load(*number).is_ok());
        let sound = sound.count() as u64;
        if sound == 0 {
            return None;
        }
        let blocks = self.blocks(folder.open(name).ok()?, begin);
        self.swap_receiving(Some(Receiving {
            term,
            head: head.clone(),
            data: Unfinished::new(blocks, sound, self.shared.pacer(), changing.shortages),
        }));
        Some(PartialSnapshot {
            term,
            head,
            received: sound * size,
        })
    }
}
