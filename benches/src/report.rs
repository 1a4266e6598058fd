//! Formats the results of criterion's benchmarks as tables.

pub mod failovers;
pub mod latencies;
pub mod overview;
pub mod rows;
