//! Measures commit latency and its lower bound, and throughput.

pub mod baseline;
pub mod cluster;
