//! Runs criterion's benchmarks, and prints their results as tables.

pub mod overview;
pub mod summary;
pub mod targets;
