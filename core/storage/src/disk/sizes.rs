//! The sizes at which the storage divides, prepares and frees its files.

/// The data in one block of a snapshot, in bytes.
pub(super) const BLOCK: usize = 64 << 10;

/// All in bytes. Tests and models use small ones, so that a short workload reaches every path.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Sizes {
    /// A longer segment is not continued.
    pub long: u64,
    /// The same after a snapshot, so that the segment can be deleted after the next one.
    pub long_after_snapshot: u64,
    /// No file is prepared while the last segment is shorter, so a short log needs little disk
    /// space.
    pub shortest_spare: u64,
    /// The longest file that is prepared.
    pub longest_spare: u64,
    /// No effect. Models of earlier releases set it.
    pub longest_recycled: u64,
    /// So much of a file is freed at once.
    pub freed: u64,
    /// No effect, as `longest_recycled`.
    pub freed_when_idle: u64,
    /// A snapshot must leave this much disk space for the log, or its own length if that is less.
    pub headroom: u64,
    /// The minimum distance between two places of the index in the same segment. A reader skips the
    /// records in between.
    pub stride: u64,
    /// The data in one block of a snapshot. It is part of the format.
    pub piece: usize,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes {
            long: 64 << 20,
            long_after_snapshot: 1 << 20,
            shortest_spare: 1 << 20,
            longest_spare: 8 << 20,
            longest_recycled: 16 << 20,
            freed: 1 << 20,
            freed_when_idle: 32 << 20,
            headroom: 2 << 20,
            stride: 64 << 10,
            piece: BLOCK,
        }
    }
}
