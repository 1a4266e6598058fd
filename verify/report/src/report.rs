//! The output of a run: rows and tables, the rules that its checks cover, and diagrams.

pub mod check_writable;
pub mod diagram;
#[doc(hidden)]
pub mod failures;
mod former_messages;
#[doc(hidden)]
pub mod layout;
#[doc(hidden)]
pub mod places;
mod result_rows;
pub mod rules;
mod search_sizes;
#[doc(hidden)]
pub mod summary;
mod tables;
mod words;

pub use result_rows::{BugRow, Failure, ModelRow, PASSES, ROW, Searched};
pub use search_sizes::Golden;
pub use tables::{bug_table, model_table};
pub use words::{many, that_hold, that_were_found, thousands};
