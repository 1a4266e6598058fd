//! Conformance tests for your own storage, transport or state machine. Call them from a `#[test]`.
//!
//! | for | call |
//! |---|---|
//! | a [`Storage`](crate::Storage) | [`check_storage`], and optionally [`check_large_indexes`] |
//! | a [`Transport`](crate::Transport) | [`check_transport`] |
//! | an [on-disk state machine](crate::StateMachine#a-state-on-disk) | [`check_state_on_disk`] |
//!
//! A cluster can run for a long time on a faulty implementation. For example, a storage that
//! forgets votes does harm only if its node restarts during an election.

mod late_drop;
mod paused;
mod samples;
mod snapshots;
mod state;
mod storage;
mod transport;
mod violation;

pub use state::check_state_on_disk;
pub use storage::{check_large_indexes, check_storage};
pub use transport::check_transport;
pub use violation::Violation;
