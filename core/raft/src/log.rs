//! The log (5.3): its entries, the part in memory, and the part that is only on disk.

mod confirmed;
mod damage;
pub(super) mod disk;
pub(super) mod entries;
pub(super) mod entry;
pub(super) mod memory;
