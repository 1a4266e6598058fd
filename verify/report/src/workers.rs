//! Runs searches as processes, several at a time.

#[doc(hidden)]
pub mod batch;
#[doc(hidden)]
pub mod output;
pub mod pool;
pub mod process;
pub mod search_runner;

pub use pool::{cores, spread, spread_in_order};
pub use process::{Ended, Run, WorkerMessage, send};
