//! Commits, their lower bound, and followers that catch up.

pub mod benchmarks;
pub mod catch_up;
pub mod cluster;
pub mod floor;
pub mod large_commands;
pub mod tcp;
