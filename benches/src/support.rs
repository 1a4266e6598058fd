//! What several topics use: nodes, processes, the disk, the clock, and samples.

pub mod disk;
pub mod nodes;
pub(crate) mod processes;
pub mod results;
pub mod statistics;
pub mod stopwatch;
