//! What a node reports about itself: status, metrics, log messages and traces. No protocol decision
//! depends on these reports. Critical sections only copy values and update counters; slower work,
//! such as sorting samples and logging, is done without the lock.

pub(super) mod commit_latency;
pub(super) mod disk;
pub(super) mod events;
mod held_campaigns;
pub(super) mod held_commits;
pub(super) mod leader;
pub(super) mod log;
pub(super) mod lost_logs;
pub(super) mod measures;
pub(super) mod metrics;
pub(crate) mod misconfiguration;
mod stalled_followers;
pub(super) mod status;
pub(super) mod trace;
