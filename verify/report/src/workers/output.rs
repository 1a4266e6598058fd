//! Captures what the code under test prints in a search's child process.
//!
//! The child writes a marker at the start of each execution, so that the parent can keep just the
//! output of the last execution.

use std::sync::atomic::{AtomicBool, Ordering};

/// The marker for the start of an execution: the ASCII record separator.
const MARK: char = '\u{1e}';

static MARKS: AtomicBool = AtomicBool::new(false);

/// Enables the markers in this process. Until this is called, `mark_execution` does nothing.
pub fn mark_executions() {
    MARKS.store(true, Ordering::Relaxed);
}

/// Writes the marker for the start of an execution to stdout, and to stderr if `in_both_streams`.
/// Marking stderr is optional because it is unbuffered, so each marker costs a system call.
pub fn mark_execution(in_both_streams: bool) {
    if MARKS.load(Ordering::Relaxed) {
        print!("{MARK}");
        if in_both_streams {
            eprint!("{MARK}");
        }
    }
}

/// Collects what the child has written to one stream since its latest execution began.
pub(super) struct LastExecution {
    pub(super) text: String,
    /// Whether to also print every line as it arrives, for `--nocapture`.
    echoes: bool,
}

impl LastExecution {
    pub(super) fn new(echoes: bool) -> LastExecution {
        let text = String::new();
        LastExecution { text, echoes }
    }

    pub(super) fn add(&mut self, line: &str) {
        if self.echoes && line.contains(|c| c != MARK) {
            println!("{}", line.replace(MARK, ""));
        }
        match line.rsplit_once(MARK) {
            Some((_, last)) => self.text = format!("{last}\n"),
            None => self.text.extend([line, "\n"]),
        }
    }
}
