//! What a node reports about itself: status, metrics, log and traces. No rule depends on any of it.
//! A critical section only copies and counts; sorting and logging run without the lock.

pub(super) mod commit_latency;
pub(super) mod disk;
pub(super) mod events;
pub(super) mod leader;
pub(super) mod log;
pub(super) mod lost_logs;
pub(super) mod measures;
pub(super) mod metrics;
pub(super) mod status;
pub(super) mod trace;
pub(crate) mod wiring;
