//! The snapshots of the store, written and read in blocks.
//!
//! The format is that of [`codec::encode`](crate::codec::encode) for [`FORMAT`] and a map. Equal
//! states have equal snapshots, because the map is ordered.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::sync::Arc;

use biglock_base::buffer::reserve_towards;
use biglock_base::cow_map::CowMap;
use bytes::Bytes;

use crate::codec::Malformed;
use crate::{FrozenState, RestoreError};

/// The first field of a snapshot, which identifies the state machine and the format version.
const FORMAT: &str = "biglock::kv 1";
/// The maximum length of the format string in a snapshot, in bytes.
const MAX_FORMAT: u64 = 100;

/// The size of the blocks in bytes.
pub(super) const BLOCK: usize = 64 << 10;

/// The store's key-value pairs. A clone takes constant time.
pub(super) type Map = CowMap<Arc<str>, Bytes>;

type Input<'a> = BufReader<&'a mut dyn Read>;

/// A point-in-time clone of the map, held until the snapshot is written.
///
/// The map is a copy-on-write tree, so an update must copy any tree node that this clone still
/// shares. To save memory, `write_to` releases each tree node as soon as it has written it. With
/// updates spread over all keys, that cuts the extra memory to a quarter.
pub(super) struct Frozen(pub(super) Option<Map>);

impl FrozenState for Frozen {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        let map = self.0.take();
        let map = map.ok_or_else(|| io::Error::other("this frozen state was already written"))?;
        let mut output = BufWriter::with_capacity(BLOCK, output);
        write_bytes(&mut output, FORMAT.as_bytes())?;
        output.write_all(&(map.len() as u64).to_be_bytes())?;
        map.release_each(|key, value| {
            write_bytes(&mut output, key.as_bytes())?;
            write_bytes(&mut output, value)
        })?;
        output.flush()
    }
}

fn write_bytes(output: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    output.write_all(&(bytes.len() as u64).to_be_bytes())?;
    bytes
        .chunks(BLOCK)
        .try_for_each(|block| output.write_all(block))
}

/// Reads a whole snapshot.
pub(super) fn read(input: &mut dyn Read) -> Result<Map, RestoreError> {
    let mut input = BufReader::with_capacity(BLOCK, input);
    let format = read_text(&mut input, MAX_FORMAT).map_err(unreadable)?;
    if format != FORMAT {
        return Err(RestoreError::new(format!(
            "the snapshot is of the format {format:?} and this store reads {FORMAT:?}: run the \
             version that wrote it"
        )));
    }
    read_map(&mut input).map_err(unreadable)
}

fn unreadable(why: io::Error) -> RestoreError {
    let message = match why.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => {
            "the key-value snapshot is damaged, or another state machine wrote it: keep this \
             storage, and check that it belongs to this program. If the other nodes serve your \
             data, replace this node, using a new ID and a new storage; otherwise recover from \
             another node's storage, or restore a backup"
        }
        _ => "the key-value snapshot cannot be read: check the disk",
    };
    RestoreError::new(message).caused_by(why)
}

fn read_map(input: &mut Input<'_>) -> io::Result<Map> {
    let mut map = Map::default();
    let mut last: Option<String> = None;
    for _ in 0..read_number(input)? {
        let key = read_text(input, u64::MAX)?;
        if last.is_some_and(|last| last >= key) {
            return Err(malformed(Malformed::Nonsense));
        }
        map.insert(key.as_str().into(), read_bytes(input, u64::MAX)?.into());
        last = Some(key);
    }
    match input.read(&mut [0])? {
        0 => Ok(map),
        _ => Err(malformed(Malformed::Trailing)),
    }
}

fn read_number(input: &mut Input<'_>) -> io::Result<u64> {
    let mut number = [0; 8];
    input.read_exact(&mut number)?;
    Ok(u64::from_be_bytes(number))
}

/// Reads a length-prefixed byte string of at most `max` bytes. The prefix may be corrupt, so the
/// buffer grows as data arrives instead of being allocated up front.
fn read_bytes(input: &mut Input<'_>, max: u64) -> io::Result<Vec<u8>> {
    let length = read_number(input)?;
    if length > max {
        return Err(malformed(Malformed::Nonsense));
    }
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < length {
        let block = (length - bytes.len() as u64).min(BLOCK as u64);
        reserve_towards(&mut bytes, block as usize, length);
        if input.take(block).read_to_end(&mut bytes)? as u64 != block {
            return Err(malformed(Malformed::Truncated));
        }
    }
    Ok(bytes)
}

fn read_text(input: &mut Input<'_>, max: u64) -> io::Result<String> {
    let bytes = read_bytes(input, max)?;
    String::from_utf8(bytes).map_err(|_| malformed(Malformed::Nonsense))
}

fn malformed(why: Malformed) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
