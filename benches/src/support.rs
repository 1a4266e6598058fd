//! What several topics use: nodes, processes, the disk, the clock, samples, tables and plots.

pub mod disk;
pub mod filter;
pub mod load;
pub mod nodes;
pub mod plausibility;
pub mod plot;
pub(crate) mod processes;
pub mod results;
pub mod statistics;
pub mod stopwatch;
pub mod table;
