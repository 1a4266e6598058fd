//! The command line: `cargo verify` and its subcommands.

#[cfg(any(biglock_loom, test))]
#[cfg_attr(not(biglock_loom), allow(dead_code, reason = "only for its tests"))]
mod arguments;
#[cfg(biglock_loom)]
mod audit;
#[cfg(biglock_loom)]
mod bugs;
#[cfg(biglock_loom)]
mod command;
#[cfg(biglock_loom)]
mod context;
#[cfg(biglock_loom)]
mod counts;
#[cfg(biglock_loom)]
mod course_summary;
#[cfg(biglock_loom)]
mod jobs;
#[cfg(biglock_loom)]
mod labs;
#[cfg(any(biglock_loom, test))]
mod retired;
#[cfg(biglock_loom)]
mod search;
#[cfg(biglock_loom)]
mod worker;
#[cfg(any(biglock_loom, test))]
#[cfg_attr(not(biglock_loom), allow(dead_code, reason = "only for its tests"))]
mod worker_arguments;

#[cfg(biglock_loom)]
pub use command::main;
#[cfg(biglock_loom)]
#[doc(hidden)]
pub use jobs::declared;

pub use biglock_verify_report::{options, suggestions};
