//! The checks behind `cargo verify`, and the simulator.
//!
//! To test a state machine of your own, begin at [`simulator::ServiceTest`]. With
//! `default-features = false`, this package has only the simulator and the specification.
//!
//! `cargo verify` builds this package with `--cfg biglock_loom`, in a separate target folder.
//! Without that cfg there is no model checker. The explorer, the simulator, the specification, the
//! known bugs and the report need no cfg, and ordinary tests cover them.
//!
//! | folder | content |
//! |---|---|
//! | `loom` | models of a node's threads, and the harness that runs every interleaving |
//! | `course` | programs from the course's lectures as models, with and without their bugs |
//! | [`explore`] | every order of the messages between several nodes, within bounds |
//! | [`simulator`] | clusters in virtual time; the lab suite; linearizability checker |
//! | [`spec`] | the specification of Raft, which checks every step of every node; trace checker |
//! | [`history`] | what happened in one execution, and its diagram |
//! | [`bugs`] | known bugs: their pages, and planting them |
//! | [`audit`] | checks of the checkers: loom against a brute-force search |
//! | [`report`], [`html_report`] | tables, JSON, rules and diagrams; the HTML page |
//! | [`workers`] | runs searches as processes, several at a time |
//! | [`cli`] | the command line |
//! | `user_checks` | checks for programs that link Biglock |
//!
//! No two folders import each other: `core/tests/architecture` checks it.

#![forbid(unsafe_code)]
#![cfg_attr(
    not(feature = "checks"),
    allow(dead_code, reason = "the simulator has parts that only the checks use")
)]

#[cfg(feature = "checks")]
pub mod audit;
#[cfg(feature = "checks")]
pub mod bugs;
#[cfg(feature = "checks")]
pub mod cli;
#[cfg(feature = "checks")]
mod compat;
#[cfg(all(feature = "checks", biglock_loom))]
pub mod course;
/// The lesson that needs no model checker: its examples are tests of the documentation.
#[cfg(all(feature = "checks", not(biglock_loom)))]
pub mod course {
    pub mod data_race;
}
#[cfg(feature = "checks")]
pub mod explore;
#[cfg(feature = "checks")]
pub mod history;
#[cfg(all(feature = "checks", biglock_loom))]
pub mod loom;
pub mod simulator;
mod snapshot_files;
pub mod spec;
mod state_disk;
#[cfg(all(feature = "checks", biglock_loom))]
pub mod user_checks;

#[cfg(feature = "checks")]
pub use biglock_verify_report::{html_report, report, workers};

#[cfg(feature = "checks")]
#[doc(hidden)]
pub use compat::*;
