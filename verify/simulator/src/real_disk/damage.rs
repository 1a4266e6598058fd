//! Chooses where to damage the files of a directory.

use biglock::Position;
use biglock_doubles::disk::Directory;

use super::RealDisk;

/// The location of a byte, as `(file number, offset)`. Like an inode number, the file number
/// survives a rename.
type Place = (usize, usize);

impl RealDisk {
    /// The names of the log segments and the complete snapshots, in ascending order.
    pub(super) fn data_files(&self) -> Vec<String> {
        let mut names = self.dir.names().unwrap_or_default();
        names.retain(|name| name.ends_with(".biglock") && !name.starts_with("identity"));
        names
    }

    pub(super) fn last_segment(&self) -> String {
        let mut names = self.data_files().into_iter();
        names
            .rfind(|name| name.starts_with("log-"))
            .expect("there is a segment")
    }

    /// Picks a random byte among the last 100 bytes of the log.
    pub(crate) fn end_of_log(&mut self) -> Place {
        let name = self.last_segment();
        let offset = self
            .last_offset(&name)
            .saturating_sub(self.random.usize(..100));
        (self.dir.file(&name).expect("it was listed"), offset)
    }

    /// Picks a random byte in the snapshot that ends at `last`. Returns `None` if it has no file.
    pub(crate) fn place_in_snapshot(&mut self, last: Position) -> Option<Place> {
        let index = |name: &str| {
            name.strip_prefix("snapshot-")?
                .split('-')
                .next()?
                .parse()
                .ok()
        };
        let name = self
            .data_files()
            .into_iter()
            .find(|name| index(name) == Some(last.index))?;
        Some((self.dir.file(&name)?, self.any_offset(&name)))
    }

    /// Deletes, truncates or corrupts a segment or a snapshot, and returns its name.
    pub(super) fn damage_a_file(&mut self) -> String {
        let names = self.data_files();
        let name = self.random.choice(names).expect("there is a segment");
        let (offset, mut content) = (self.any_offset(&name), self.dir.content(&name));
        match self.random.u8(..6) {
            0 => {
                self.dir.remove(&name).expect("the file exists");
                return name;
            }
            1 => content.truncate(offset),
            2 => content[offset..]
                .iter_mut()
                .take(512)
                .for_each(|byte| *byte = 0),
            _ => content[offset] ^= 1,
        }
        self.dir.put(&name, &content);
        name
    }

    fn any_offset(&mut self, name: &str) -> usize {
        let last = self.last_offset(name);
        self.random.usize(..=last)
    }

    /// The offset of the last byte before the zeros that pad a file.
    fn last_offset(&self, name: &str) -> usize {
        let content = self.dir.content(name);
        content.iter().rposition(|byte| *byte != 0).unwrap_or(0)
    }
}
