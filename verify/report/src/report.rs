//! The output of a run: rows and tables, the rules that its checks cover, and diagrams.

pub use crate::diagram;
pub use crate::output::check_writable;
pub use crate::output::words::{many, that_hold, that_were_found, thousands};
#[doc(hidden)]
pub use crate::output::{layout, notes};
pub use crate::table::{BugRow, Failure, Golden, ModelRow, PASSES, Searched};
#[doc(hidden)]
pub use crate::table::{Declared, Size, Topic, failures, places, summary};
pub use crate::table::{bug_table, model_table, rules};
