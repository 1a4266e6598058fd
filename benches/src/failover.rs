//! Failovers with real processes and real timeouts, while a client writes.
//!
//! A [`Scenario`](scenario::Scenario) describes a cluster and the failure of its leader.
//! [`Rounds`](rounds::Rounds) starts that cluster, and repeats the failure.

pub mod child;
mod cluster;
pub mod etcd;
pub mod history;
mod nodes;
pub mod relay;
pub mod rounds;
pub mod scenario;
mod writer;
