//! Snapshots, each in a file of its own.
//!
//! | bytes | content |
//! |---|---|
//! | 16 | `biglock-snapshot` |
//! | 1 | the version of the format |
//! | 4 | the length of the head |
//! | 4 | the checksum of the head |
//! | | the [`SnapshotHead`], encoded by [`codec`] |
//! | | the data, in [pieces](super::pieces) |
//!
//! A file gets its final name when it is durable. It becomes the latest snapshot when a record of
//! the log names it. The storage deletes older ones after that, and on opening all others.

use std::io::{self, Read, Write};
use std::path::Path;

use super::files::{File, Folder};
use super::pace::Parts;
use super::pieces::{PieceReader, PieceWriter, stored_length};
use super::problem::{damaged, not_ours, unreadable, unwritable};
use super::record::checksum_of;
use super::removal;
use super::reserve::{self, Kind, Reading};
use super::segment::VERSION;
use super::shared::Shared;
use crate::codec;
use crate::raft::{PartialSnapshot, Position, Snapshot, SnapshotHead, Term};
use crate::{SnapshotData, SnapshotStore, StorageError};

const MAGIC: &[u8; 16] = b"biglock-snapshot";
const PRELUDE: usize = MAGIC.len() + 1 + 4 + 4;

/// The pauses while this node writes its own snapshot, in multiples of the time before them. Several
/// nodes may share a disk, and take their snapshots at the same time.
const PAUSE: u32 = 3;

/// The end of the name of a complete snapshot.
const COMPLETE: &str = ".biglock";
/// The end of the name of a snapshot that this node is taking.
const UNFINISHED: &str = ".new";
/// The name of a snapshot that this node receives. It stays when the node restarts.
const PARTIAL: &str = "received-";

fn name(last: Position, end: &str) -> String {
    format!("snapshot-{:012}-{}{end}", last.index, last.term.0)
}

fn position(name: &str, end: &str) -> Option<Position> {
    let (index, term) = name
        .strip_prefix("snapshot-")?
        .strip_suffix(end)?
        .split_once('-')?;
    let position = Position {
        term: Term(term.parse().ok()?),
        index: index.parse().ok()?,
    };
    (self::name(position, end) == name).then_some(position)
}

/// Whether a file with this name is a complete snapshot.
pub(super) fn is_complete(name: &str) -> bool {
    position(name, COMPLETE).is_some()
}

/// The names of the complete snapshots before `last`.
pub(super) fn before(folder: &dyn Folder, last: Position) -> io::Result<Vec<String>> {
    let mut names = folder.names()?;
    names.retain(|name| position(name, COMPLETE).is_some_and(|at| at.index < last.index));
    Ok(names)
}

/// The name of a partial snapshot also has the term in which it is sent.
fn partial_name(partial: &PartialSnapshot) -> String {
    let end = format!("-{}{UNFINISHED}", partial.term.0);
    format!("{PARTIAL}{}", name(partial.head.last, &end))
}

/// The last entry and the term in the name of a partial snapshot.
fn partial_position(name: &str) -> Option<(Position, Term)> {
    let name = name.strip_prefix(PARTIAL)?.strip_suffix(UNFINISHED)?;
    let (_, term) = name.rsplit_once('-')?;
    let position = position(name, &format!("-{term}"))?;
    Some((position, Term(term.parse().ok()?)))
}

/// The snapshots in a node's folder.
#[derive(Debug)]
pub(super) struct Snapshots {
    shared: Shared,
}

/// A snapshot that another node sends.
#[derive(Debug)]
pub(super) struct Receiving {
    term: Term,
    head: SnapshotHead,
    data: PieceWriter,
}

impl Snapshots {
    pub(super) fn new(shared: &Shared) -> Snapshots {
        let shared = shared.clone();
        Snapshots { shared }
    }

    fn parts(&self) -> Parts {
        Parts::new(&self.shared)
    }

    fn stored_length(&self, data: u64) -> u64 {
        stored_length(data, self.shared.sizes.piece)
    }

    /// Exchanges the snapshot that is being received. Call it during a [change](Shared::change), so
    /// that a closed storage keeps no file open.
    fn swap_receiving(&self, new: Option<Receiving>) -> Option<Receiving> {
        self.shared.enter("exchange the partial snapshot", |state| {
            std::mem::replace(&mut state.receiving, new)
        })
    }

    /// Writes a snapshot whose data is in memory, durably.
    pub(super) fn put(&self, snapshot: &Snapshot) -> Result<(), StorageError> {
        let head = SnapshotHead {
            last: snapshot.last,
            time: snapshot.time,
            members: snapshot.members.clone(),
            length: 0,
        };
        self.save(&head, &mut |to| to.write_all(&snapshot.data))
            .map(drop)
    }

    /// Checks that a complete snapshot is there, and reads its head.
    pub(super) fn head(&self, last: Position) -> Result<SnapshotHead, StorageError> {
        self.reader(last).map(|(head, _)| head)
    }

    /// Reads all data of a snapshot.
    pub(super) fn data(&self, last: Position) -> Result<Vec<u8>, StorageError> {
        let (head, mut reader) = self.reader(last)?;
        let mut data = Vec::new();
        data.reserve_exact(usize::try_from(head.length).unwrap_or(0));
        let path = self.shared.folder.path(&name(last, COMPLETE));
        reader.read_to_end(&mut data).map_err(unreadable(&path))?;
        Ok(data)
    }

    fn reader(&self, last: Position) -> Result<(SnapshotHead, PieceReader), StorageError> {
        let name = name(last, COMPLETE);
        let path = self.shared.folder.path(&name);
        // Before the file is opened, so that nothing deletes its data from then on.
        let reading = Reading::begin(&self.shared, &name);
        let mut file = self.shared.folder.open(&name).map_err(|error| {
            if error.kind() == io::ErrorKind::NotFound {
                return damaged(&path, "it is missing");
            }
            unreadable(&path)(error)
        })?;
        let length = file.length().map_err(unreadable(&path))?;
        let (head, begin) = read_head(&mut *file, &path)?;
        let expected = begin + self.stored_length(head.length);
        if head.last != last || length != expected {
            return Err(damaged(
                &path,
                format!(
                    "it has {length} bytes instead of {expected}, up to entry {}",
                    head.last.index
                ),
            ));
        }
        let reader = PieceReader::new(file, path, begin, head.length, reading);
        Ok((head, reader))
    }

    /// Deletes everything but the snapshot `last`, and what may be received of a later one.
    pub(super) fn delete_others(&self, last: Position) -> io::Result<()> {
        self.delete(|name| {
            position(name, COMPLETE).is_some_and(|position| position != last)
                || position(name, UNFINISHED).is_some()
                || partial_position(name).is_some_and(|(part, _)| part.index <= last.index)
        })
    }

    fn delete(&self, which: impl Fn(&str) -> bool) -> io::Result<()> {
        let names = self.shared.folder.names()?;
        let mut old = names.iter().filter(|name| which(name));
        old.try_for_each(|name| removal::remove(&self.shared, name))
    }

    /// Makes a written file durable, and gives it its final name.
    fn publish(&self, mut file: Box<dyn File>, from: &str, last: Position) -> io::Result<()> {
        file.sync()?;
        self.shared.folder.rename(from, &name(last, COMPLETE))?;
        self.shared.folder.sync()
    }

    /// Creates a file with this head. Returns the offset of the data. If `over` is true, the file may
    /// be an old one, with other data from there on.
    fn create(
        &self,
        name: &str,
        head: &SnapshotHead,
        over: bool,
    ) -> io::Result<(Box<dyn File>, u64)> {
        let old = over.then(|| reserve::recycle(&self.shared, Kind::Snapshot, name));
        let mut file = match old.flatten() {
            Some(file) => file,
            None => self.shared.folder.create(name)?,
        };
        let bytes = encode_head(head);
        file.write_at(0, &bytes)?;
        Ok((file, bytes.len() as u64))
    }

    /// Removes a failed file. After a failed sync, the cache may have bytes that the disk does
    /// not have, and the next sync succeeds. So no later start may continue the file.
    fn discard(&self, name: &str) {
        let _ = self.shared.folder.remove(name);
    }

    fn write_new(
        &self,
        name: &str,
        head: &SnapshotHead,
        state: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<u64> {
        let changing = self.shared.change()?;
        let (file, begin) = self.create(name, head, true)?;
        drop(changing);
        let parts = self.parts().with_pause(PAUSE);
        let mut data = PieceWriter::new(file, begin, 0, parts);
        state(&mut data)?;
        let _changing = self.shared.change()?;
        let (mut file, length) = data.finish()?;
        // What an old file has behind the data.
        removal::shorten(&self.shared, &mut *file, begin + self.stored_length(length))?;
        // The length has a fixed width.
        let head = SnapshotHead {
            length,
            ..head.clone()
        };
        file.write_at(0, &encode_head(&head))?;
        self.publish(file, name, head.last)?;
        Ok(length)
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
            if let Ok(_changing) = own.shared.change() {
                self.discard(&unfinished);
            }
            unwritable(&self.shared.folder.path(&unfinished))(error)
        })
    }

    fn open(&self, last: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        let (_, reader) = self.reader(last)?;
        Ok(Box::new(reader))
    }

    fn receive(&self, so_far: &PartialSnapshot, piece: &[u8]) -> Result<(), StorageError> {
        let PartialSnapshot {
            term,
            head,
            received,
        } = so_far;
        let partial = partial_name(so_far);
        let path = self.shared.folder.path(&partial);
        let _changing = self.shared.change().map_err(unwritable(&path))?;
        let mut receiving = self.swap_receiving(None);
        if *received == 0 {
            drop(receiving);
            let begun = self
                .delete(|name| partial_position(name).is_some())
                // Its pieces must be those of this snapshot, also after a crash.
                .and_then(|()| self.create(&partial, head, false));
            let (file, begin) = begun.map_err(unwritable(&path))?;
            receiving = Some(Receiving {
                term: *term,
                head: head.clone(),
                data: PieceWriter::new(file, begin, 0, self.parts()),
            });
        }
        let continues = |known: &&mut Receiving| {
            (known.term, &known.head, known.data.length()) == (*term, head, *received)
        };
        let written = match receiving.as_mut().filter(continues) {
            Some(known) => known.data.write_all(piece).map_err(|error| {
                self.discard(&partial);
                unwritable(&path)(error)
            }),
            None => Err(misused(
                &path,
                &format!("the piece at {received} does not continue it"),
            )),
        };
        self.swap_receiving(receiving);
        written
    }

    fn complete(&self, head: &SnapshotHead) -> Result<(), StorageError> {
        let path = self.shared.folder.path(&name(head.last, COMPLETE));
        let _changing = self.shared.change().map_err(unwritable(&path))?;
        let received = self.swap_receiving(None);
        let whole =
            |received: &Receiving| (&received.head, received.data.length()) == (head, head.length);
        let Some(received) = received.filter(whole) else {
            return Err(misused(&path, "it has not been received"));
        };
        let partial = partial_name(&PartialSnapshot {
            term: received.term,
            head: received.head,
            received: 0,
        });
        let done = received
            .data
            .finish()
            .and_then(|(file, _)| self.publish(file, &partial, head.last));
        done.map_err(|error| {
            self.discard(&partial);
            unwritable(&self.shared.folder.path(&partial))(error)
        })
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        let _changing = self.shared.change().ok()?;
        let piece = self.shared.sizes.piece as u64;
        let names = self.shared.folder.names().ok()?;
        let found = names
            .iter()
            .find_map(|name| Some((name, partial_position(name)?.1)));
        let (name, term) = found?;
        let path = self.shared.folder.path(name);
        let mut file = self.shared.folder.open(name).ok()?;
        // This fails if the system could not write the file earlier. Its cache may still have the
        // bytes.
        file.sync().inspect_err(|_| self.discard(name)).ok()?;
        let length = file.length().ok()?;
        let (head, begin) = read_head(&mut *file, &path).ok()?;
        let stored = length.checked_sub(begin)? / self.stored_length(piece);
        // At least one byte is missing, so that another piece arrives and completes it.
        let whole = stored.min(head.length.saturating_sub(1) / piece);
        let reading = Reading::begin(&self.shared, name);
        let mut reader = PieceReader::new(file, path, begin, head.length, reading);
        let sound = (0..whole).take_while(|number| reader.load(*number).is_ok());
        let pieces = sound.count() as u64;
        if pieces == 0 {
            return None;
        }
        self.swap_receiving(Some(Receiving {
            term,
            head: head.clone(),
            data: PieceWriter::new(
                self.shared.folder.open(name).ok()?,
                begin,
                pieces,
                self.parts(),
            ),
        }));
        Some(PartialSnapshot {
            term,
            head,
            received: pieces * piece,
        })
    }
}

fn misused(path: &Path, what: &str) -> StorageError {
    StorageError::new(format!(
        "{}: {what} (this is a bug in Biglock; please report it)",
        path.display()
    ))
}

fn encode_head(head: &SnapshotHead) -> Vec<u8> {
    let encoded = codec::encode(head);
    let mut bytes = MAGIC.to_vec();
    bytes.push(VERSION);
    bytes.extend((encoded.len() as u32).to_be_bytes());
    bytes.extend(checksum_of(0, &encoded).to_be_bytes());
    bytes.extend(encoded);
    bytes
}

/// Reads the head from the beginning of a file. Returns the offset of the data, too.
fn read_head(file: &mut dyn File, path: &Path) -> Result<(SnapshotHead, u64), StorageError> {
    let broken = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged(path, "its head is missing"),
        _ => unreadable(path)(error),
    };
    file.rewind().map_err(unreadable(path))?;
    let mut prelude = [0; PRELUDE];
    file.read_exact(&mut prelude).map_err(broken)?;
    let (magic, rest) = prelude.split_at(MAGIC.len());
    let [version, a, b, c, d, checksum @ ..] = rest else {
        unreachable!("the prelude has a fixed length");
    };
    if magic != MAGIC {
        return Err(damaged(
            path,
            "it does not begin like a snapshot of Biglock",
        ));
    }
    if *version != VERSION {
        return Err(not_ours(
            path,
            format!(
                "it is of format {version}, and this version of Biglock knows format {VERSION}; use the version that wrote it"
            ),
        ));
    }
    let length = u32::from_be_bytes([*a, *b, *c, *d]);
    let mut encoded = Vec::new();
    file.take(length.into())
        .read_to_end(&mut encoded)
        .map_err(broken)?;
    if checksum_of(0, &encoded).to_be_bytes() != checksum {
        return Err(damaged(path, "the checksum of its head does not match"));
    }
    let head = codec::decode(&encoded).map_err(|why| damaged(path, format!("its head: {why}")))?;
    Ok((head, (PRELUDE + encoded.len()) as u64))
}
