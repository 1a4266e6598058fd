//! What several topics use: nodes, processes, the disk, the clock, samples and plots.

pub mod disk;
pub mod nodes;
pub mod plot;
pub(crate) mod processes;
pub mod results;
pub mod statistics;
pub mod stopwatch;
