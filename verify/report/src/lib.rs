//! The output of Biglock's checks. This package does not depend on `biglock`, so a change of the
//! core does not recompile it.
//!
//! | module | content |
//! |---|---|
//! | [`report`] | rows, tables, JSON, the rules that the checks cover, and diagrams |
//! | [`html_report`] | the same as an HTML page |
//! | [`catalogue`] | the pages of known bugs |
//! | `coverage` | the sections and waits in the shipped source, and the models that reach them |
//! | [`goal_pictures`] | draws an execution that reaches a goal |
//! | [`workers`] | runs searches as processes, several at a time |
//! | [`options`], [`suggestions`] | options that all checks share |

#![forbid(unsafe_code)]

pub mod catalogue;
#[doc(hidden)]
pub mod coverage;
pub mod goal_pictures;
pub mod html_report;
pub mod options;
pub mod report;
pub mod suggestions;
pub mod workers;
