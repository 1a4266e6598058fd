//! Measures commit latency and its lower bound, throughput, and a follower's catch-up time.

pub mod baseline;
pub mod benchmarks;
pub mod catch_up;
pub mod cluster;
pub mod large_commands;
pub mod tcp;
