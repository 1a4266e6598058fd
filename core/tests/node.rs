//! Tests of [`Node`](biglock::Node) with its real threads. Time is virtual and moves when a test
//! ticks it. Tests wait for events, so nothing sleeps, and nothing depends on the speed of the
//! machine.

#[path = "node/broken.rs"]
mod broken;
#[path = "node/clusters.rs"]
mod clusters;
#[path = "node/config.rs"]
mod config;
#[path = "node/confirmations.rs"]
mod confirmations;
#[path = "node/database.rs"]
mod database;
#[path = "node/disk.rs"]
mod disk;
#[path = "node/edges.rs"]
mod edges;
#[path = "node/elections.rs"]
mod elections;
#[path = "node/founders.rs"]
mod founders;
#[path = "node/futures.rs"]
mod futures;
#[path = "node/hanging.rs"]
mod hanging;
#[path = "node/harness.rs"]
mod harness;
#[path = "node/local.rs"]
mod local;
#[path = "node/log.rs"]
mod log;
#[path = "node/machine_failures.rs"]
mod machine_failures;
#[path = "node/measures.rs"]
mod measures;
#[path = "node/member_changes.rs"]
mod member_changes;
#[path = "node/no_room.rs"]
mod no_room;
#[path = "node/proposals.rs"]
mod proposals;
#[path = "node/reasons.rs"]
mod reasons;
#[path = "node/resuming.rs"]
mod resuming;
#[path = "node/sessions.rs"]
mod sessions;
#[path = "node/shutdown.rs"]
mod shutdown;
#[path = "node/shutdown_transfer.rs"]
mod shutdown_transfer;
#[path = "node/state.rs"]
mod state;
#[path = "node/stored_snapshots.rs"]
mod stored_snapshots;
#[path = "node/transport_contract.rs"]
mod transport_contract;
#[path = "node/typed.rs"]
mod typed;
#[path = "node/waiting.rs"]
mod waiting;
#[path = "common/watchdog.rs"]
mod watchdog;
