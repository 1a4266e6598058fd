//! Helpers that the benchmarks share, for nodes, processes, disks, timing, samples, tables and
//! plots.

pub mod disk;
pub mod filter;
pub mod hosts;
pub mod load;
pub mod nodes;
pub(crate) mod pauses;
pub(crate) mod plausibility;
pub mod plot;
pub mod processes;
pub mod reservoir;
pub mod results;
pub mod statistics;
pub mod stopwatch;
pub mod table;
