//! The source locations at which a model's threads acquired locks and waited.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::Location;

use serde::{Deserialize, Serialize};

use crate::output::layout::{indented, wrap};

/// A failure report shows at most this many lines from the end of the execution's output.
const OUTPUT_LINES: usize = 100;

/// A source location. Lines and columns start at 1.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    pub(crate) file: String,
    pub(crate) line: usize,
    pub(crate) column: usize,
}

impl From<&Location<'_>> for Place {
    fn from(location: &Location<'_>) -> Place {
        Place {
            file: location.file().replace('\\', "/"),
            line: location.line() as usize,
            column: location.column() as usize,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}:{}", self.file, self.line))
    }
}

/// The source locations and other details of a search, which a model's child process sends to the
/// parent just before its result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Places {
    /// Every location at which a thread took a lock or woke from a wait, across all executions.
    pub reached: Vec<Place>,
    /// The critical sections of the failed execution, as (thread, section name, location).
    pub sections: Vec<(String, String, Place)>,
    /// The threads that were blocked in a wait or join when the execution failed, with the
    /// location.
    pub blocked: Vec<(String, Place)>,
    /// The maximum number of threads that took a lock in any one execution, not counting the
    /// model's setup and final check. Set only after a complete search.
    pub threads: Option<usize>,
    /// The limits that restricted the search. Each key describes a limit, and its value is the
    /// number of executions affected.
    #[serde(default)]
    pub limits: BTreeMap<String, u64>,
    /// Whether a thread advanced a virtual clock in any execution.
    #[serde(default)]
    pub moves_clocks: bool,
    /// Whether a wait timed out in the failed execution.
    #[serde(default)]
    pub has_timeout: bool,
    /// Hints for a user whose check failed: how the harness itself may have caused the failure, and
    /// how to avoid that.
    #[serde(default)]
    pub causes: Vec<String>,
    /// True if the check failed only because it cannot run with the delayed replies or extra
    /// context switches that the harness injects. This is not a bug, so the parent process falls
    /// back to a search that injects neither.
    #[serde(default)]
    pub needs_plain_search: bool,
    /// The maximum number of executions for the follow-up ("finer") search of a user's check, which
    /// samples extra context switches. Set once the check's normal searches have finished.
    #[serde(default)]
    pub finer_budget: Option<u64>,
    /// The output of the failed execution. The parent process captures it and fills in this field.
    #[serde(skip)]
    pub output: String,
}

impl Places {
    /// Formats the failed execution's critical sections (without duplicates), its blocked threads
    /// and its output.
    pub(crate) fn text(&self) -> String {
        let mut lines = Vec::new();
        for (thread, section, place) in self.sections.iter().rev() {
            let line = indented(&format!("{place:38} {thread}: {section}"));
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
        if !lines.is_empty() {
            lines.push("Critical sections, the latest request last:".into());
        }
        lines.reverse();
        for (thread, place) in &self.blocked {
            lines.push(wrap(&format!("Still waiting: {thread}, at {place}")));
        }
        let output = Vec::from_iter(self.output.trim().lines());
        if !output.is_empty() {
            let omitted = output.len().saturating_sub(OUTPUT_LINES);
            lines.push(match omitted {
                0 => "\nOutput:".into(),
                _ => format!("\nOutput, without its first {omitted} lines (see --nocapture):"),
            });
            lines.extend(output[omitted..].iter().map(|line| format!("    {line}")));
        }
        lines.join("\n")
    }
}
