//! Failovers with real timeouts: after a leader falls silent, and after its process is killed.

pub mod benchmarks;
pub mod killed;
pub mod silent;
