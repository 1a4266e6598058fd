//! Flips bits in a running node's log and snapshot, and makes the node read the corrupt data.
//!
//! The bits are restored when the fault ends. Otherwise, undetected corruption would accumulate
//! until a majority of the nodes could not start.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use fastrand::Rng;

/// The distance between flipped bits, in bytes. It is small enough that the node hits a flipped bit
/// when it reads a message's worth of data.
const DISTANCE: usize = 50_000;

/// How many bytes are remembered for each flipped bit: the corrupted byte and the bytes just before
/// it. `undo` compares them with the file, and skips the flip if the node has since overwritten
/// that region.
const CONTEXT: usize = 32;

/// How long a follower must be silent before the leader stops retaining log entries for it.
pub const UNTIL_FORGOTTEN: Duration = Duration::from_millis(1200);

/// The damaged files of one node.
pub struct Damage(Vec<Damaged>);

struct Damaged {
    name: String,
    /// Kept open, so that the damage can be undone even if the node renames the file.
    file: File,
    flips: Vec<Flip>,
}

/// One flipped bit. `bytes` is a copy of the file's content at `offset`, taken after the flip. The
/// flipped bit is in the last of these bytes, and `bit` is its mask.
struct Flip {
    offset: u64,
    bytes: [u8; CONTEXT],
    bit: u8,
}

impl Damage {
    /// Flips bits in the log and snapshot files in the data directory `dir`. The node must be
    /// paused or stopped during this call.
    pub fn inflict(dir: &Path, rng: &mut Rng) -> anyhow::Result<Damage> {
        let mut files = Vec::new();
        for entry in fs::read_dir(dir)? {
            let name = entry?.file_name().display().to_string();
            let is_data = name.starts_with("log-") || name.starts_with("snapshot-");
            if is_data && name.ends_with(".biglock") {
                let damaged = Damaged::new(dir, name.clone(), rng);
                files.push(damaged.with_context(|| format!("cannot damage {name}"))?);
            }
        }
        Ok(Damage(files))
    }

    /// The names of the files.
    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|file| file.name.clone()).collect()
    }

    /// Restores the flipped bits, except where the node has since overwritten the data. The node
    /// must be paused or stopped during this call.
    pub fn undo(self) -> anyhow::Result<()> {
        for Damaged { file, flips, .. } in self.0 {
            for flip in flips {
                let mut bytes = [0; CONTEXT];
                if file.read_exact_at(&mut bytes, flip.offset).is_ok() && bytes == flip.bytes {
                    bytes[CONTEXT - 1] ^= flip.bit;
                    file.write_all_at(&bytes, flip.offset)?;
                }
            }
            file.sync_data()?;
        }
        Ok(())
    }
}

impl Damaged {
    fn new(dir: &Path, name: String, rng: &mut Rng) -> anyhow::Result<Damaged> {
        let path = dir.join(&name);
        let file = File::options().read(true).write(true).open(path)?;
        let end = file.metadata()?.len().saturating_sub(CONTEXT as u64);
        let first = rng.u64(..=end.min(DISTANCE as u64));
        let mut flips = Vec::new();
        for offset in (first..end).step_by(DISTANCE) {
            let (mut bytes, bit) = ([0; CONTEXT], 1 << rng.u8(..8));
            file.read_exact_at(&mut bytes, offset)?;
            // Skip zeros, which are unused space. A record written there later could match the
            // corrupted bytes by chance, and `undo` would then corrupt that record.
            if bytes != [0; CONTEXT] {
                bytes[CONTEXT - 1] ^= bit;
                file.write_all_at(&bytes, offset)?;
                flips.push(Flip { offset, bytes, bit });
            }
        }
        Ok(Damaged { name, file, flips })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_undone_except_where_the_node_has_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        let names = ["log-1.biglock", "snapshot-5-1.biglock", "identity.biglock"];
        let content = vec![7; 4 * DISTANCE];
        for name in names {
            fs::write(path(name), &content).unwrap();
        }
        let damage = Damage::inflict(dir.path(), &mut Rng::with_seed(1)).unwrap();
        let is_intact = |name| fs::read(path(name)).unwrap() == content;
        assert_eq!(names.map(is_intact), [false, false, true]);
        let other = vec![9; 2 * DISTANCE];
        fs::write(path(names[0]), &other).unwrap();
        damage.undo().unwrap();
        assert!(is_intact(names[1]));
        assert!(fs::read(path(names[0])).unwrap() == other);
    }
}
