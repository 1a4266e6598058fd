//! Runs searches as processes, several at a time.

#[doc(hidden)]
pub mod batch;
pub mod pool;
pub mod process;
pub mod search_runner;

pub use pool::{cores, spread};
pub use process::{Ended, Run, WorkerMessage, send};
