//! The log on disk: one [record] for each write, in files that are called [segments](segment).

pub(super) mod index;
pub(super) mod reader;
pub(super) mod record;
pub(crate) mod recovery;
pub(super) mod replayed;
pub(crate) mod segment;
pub(crate) mod state;
pub(crate) mod tail;
pub(crate) mod write_numbers;
