//! Runs criterion's benchmarks, and prints their results as tables.

mod failovers;
pub mod overview;
pub mod summary;
pub mod targets;
