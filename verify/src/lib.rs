//! The checks behind `cargo verify`.
//!
//! `cargo verify` builds this package with `--cfg biglock_loom`, in a separate target folder.
//! Without that cfg there is no model checker. The explorer, the simulator, the specification, the
//! known bugs and the report are always there, and ordinary tests cover them.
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

pub mod audit;
pub mod bugs;
pub mod cli;
mod compat;
#[cfg(biglock_loom)]
pub mod course;
/// The lesson that needs no model checker: its examples are tests of the documentation.
#[cfg(not(biglock_loom))]
pub mod course {
    pub mod data_race;
}
pub mod explore;
pub mod history;
#[cfg(biglock_loom)]
pub mod loom;
pub mod simulator;
mod snapshot_files;
pub mod spec;
mod state_disk;
#[cfg(biglock_loom)]
pub mod user_checks;

pub use biglock_verify_report::{html_report, report, workers};

#[doc(hidden)]
pub use compat::*;
