//! The identity file. Its random IDs let the cluster detect a lost or replaced data directory.
//!
//! | bytes | content |
//! |---|---|
//! | 16 | `biglock-identity` |
//! | 1 | the version of the format |
//! | 4 | the checksum of the rest |
//! | | the node and the [`Identity`], encoded by [`codec`] |
//!
//! The file is replaced atomically by a rename. It is created if it is missing, as in a directory
//! from an earlier release.
//!
//! A restarting node rewrites the file if its last update has failed, unless the disk is full.
//! There is one known limit: the node cannot know of a directory fsync that failed while the
//! process was being killed. If a file system keeps working after such a failure, a later power
//! failure can undo that update. The cluster may then reject the node, which must be replaced.

use std::fmt::Display;
use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use biglock_base::codec;
use biglock_raft::{Identity, NodeId, StorageId};

use super::error::{REPLACE, refused, unreadable, unwritable};
use super::files::{Directory, may_recreate};
use super::log::record::checksum_of;
use super::shared::Shared;
use crate::StorageError;
use crate::error::means_no_space;

pub(super) const FILE: &str = "identity.biglock";
/// The temporary name of a new identity file, until it is durable. If a file with this name is
/// left over, the last update has failed.
pub(super) const UNFINISHED: &str = "identity.new";

const MAGIC: &[u8; 16] = b"biglock-identity";
const VERSION: u8 = 1;

/// Reads the identity, and makes it durable. Creates one if the directory has none.
pub(super) fn open(shared: &Shared, node: NodeId) -> Result<Identity, StorageError> {
    let dir = &*shared.dir;
    let path = dir.path(FILE);
    if let Some(identity) = read(dir, node)? {
        repeat_failed_write(shared, node, &identity).map_err(unwritable(&path))?;
        return Ok(identity);
    }
    let random = dir.random().map_err(unwritable(&path))?;
    let identity = Identity {
        folder: StorageId(random.clamp(StorageId::LOST.0 + 1, StorageId::REMOVED.0 - 1)),
        registry: None,
    };
    write(shared, node, &identity).map_err(unwritable(&path))?;
    Ok(identity)
}

/// Reads the identity, if the directory has one.
pub(super) fn read(dir: &dyn Directory, node: NodeId) -> Result<Option<Identity>, StorageError> {
    let path = dir.path(FILE);
    let mut file = match dir.open(FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(unreadable(&path))?,
    };
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map_err(unreadable(&path))?;
    decode(&bytes, &path, node).map(Some)
}

/// The checksum of the whole file for one identity. It tells that file from a damaged or outdated
/// copy, and from the file of another data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint(u32);

impl Fingerprint {
    pub(super) fn of(node: NodeId, identity: &Identity) -> Fingerprint {
        Fingerprint(checksum_of(0, &encode(node, identity)))
    }
}

/// Whether the file has the expected content. Fails if the file is missing.
pub(super) fn is_intact(dir: &dyn Directory, expected: Fingerprint) -> io::Result<bool> {
    let mut bytes = Vec::new();
    dir.open(FILE)?.read_to_end(&mut bytes)?;
    Ok(Fingerprint(checksum_of(0, &bytes)) == expected)
}

/// Reads the identity of a stopped node, if its file is intact. Needs no write access.
pub fn read_identity(dir: &Path, node: NodeId) -> Option<Identity> {
    let path = dir.join(FILE);
    decode(&fs::read(&path).ok()?, &path, node).ok()
}

/// The ID of a data directory, if its identity file is intact and shows that the cluster knows
/// `node` by that ID. Needs no write access.
pub fn registered_dir(dir: &Path, node: NodeId) -> Option<StorageId> {
    let identity = read_identity(dir, node)?;
    let (_, registry) = identity.registry?;
    registry
        .folders
        .get(&node)?
        .filter(|known| *known == identity.folder)
}

/// The error for a corrupt identity file. A cluster's only member cannot be replaced.
fn damaged(path: &Path, what: impl Display) -> StorageError {
    let problem = format!("{}: it is damaged: {what}", path.display());
    let remedy = format!(
        "check the disk; if this node is the only voter, run `biglock recover`, which keeps all \
         its data; otherwise {REPLACE}"
    );
    StorageError::with_remedy(problem, &remedy)
}

fn encode(node: NodeId, identity: &Identity) -> Vec<u8> {
    let payload = codec::encode(&(node, identity));
    let checksum = checksum_of(0, &payload).to_be_bytes();
    [MAGIC.as_slice(), &[VERSION], &checksum, &payload].concat()
}

fn decode(bytes: &[u8], path: &Path, node: NodeId) -> Result<Identity, StorageError> {
    let Some((version, checksum, payload)) = split(bytes) else {
        return Err(damaged(path, "it is not a Biglock identity file"));
    };
    if version != VERSION {
        let why = format!("it is of format {version}; use the version of Biglock that wrote it");
        return Err(refused(path, why));
    }
    if checksum != checksum_of(0, payload) {
        return Err(damaged(path, "its checksum does not match"));
    }
    let (owner, identity): (NodeId, Identity) =
        codec::bounded::decode(payload).map_err(|why| damaged(path, why))?;
    if owner != node {
        let why =
            format!("it belongs to {owner}, and this is {node}; move only whole data directories");
        return Err(refused(path, why));
    }
    Ok(identity)
}

/// Writes the file again if its last update has failed. After a failed directory fsync, the rename
/// may exist only in the kernel's cache, even once another fsync has succeeded.
///
/// A node must be able to start on a full disk, so a lack of space leaves this to the next start.
fn repeat_failed_write(shared: &Shared, node: NodeId, identity: &Identity) -> io::Result<()> {
    if !shared.dir.names()?.iter().any(|name| name == UNFINISHED) {
        return Ok(());
    }
    match replace(shared, node, identity) {
        Err(error) if means_no_space(&error) => Ok(()),
        replaced => replaced?,
    }
}

/// Replaces the identity, and returns when it is durable.
pub(super) fn write(shared: &Shared, node: NodeId, identity: &Identity) -> io::Result<()> {
    match replace(shared, node, identity) {
        Err(error) if may_recreate(&*shared.dir, &error) => replace(shared, node, identity)?,
        replaced => replaced?,
    }
}

/// Writes and fsyncs a new file, and renames it. The old file stays intact if this fails. The inner
/// result is that of the directory fsync after the rename.
fn replace(shared: &Shared, node: NodeId, identity: &Identity) -> io::Result<io::Result<()>> {
    let mut file = shared.dir.create(UNFINISHED)?;
    file.write_at(0, &encode(node, identity))?;
    file.sync()?;
    let synced = shared.rename_durably(|| shared.dir.rename(UNFINISHED, FILE))?;
    Ok(mark_if_failed(&*shared.dir, synced))
}

/// Passes on the result of a directory fsync, and leaves a sign for the next start if it failed.
/// The failure can discard a pending rename of the identity file, even one by an earlier process.
pub(super) fn mark_if_failed(dir: &dyn Directory, synced: io::Result<()>) -> io::Result<()> {
    synced.inspect_err(|_| drop(dir.create(UNFINISHED)))
}

fn split(bytes: &[u8]) -> Option<(u8, u32, &[u8])> {
    let rest = bytes.strip_prefix(MAGIC)?;
    let (version, rest) = rest.split_first()?;
    let (checksum, payload) = rest.split_first_chunk()?;
    Some((*version, u32::from_be_bytes(*checksum), payload))
}
