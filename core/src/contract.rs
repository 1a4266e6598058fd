//! Tests a [`Storage`](crate::Storage) or a [`Transport`](crate::Transport) of your own against its
//! contract. Call [`check_storage`] or [`check_transport`] in a `#[test]`.
//!
//! A cluster can run for a long time on a wrong implementation. For example, a storage that forgets
//! votes does harm only if its node restarts during an election.

mod samples;
mod snapshots;
mod storage;
mod transport;
mod violation;

pub use storage::check_storage;
pub use transport::check_transport;
pub use violation::Violation;
