//! Converts the result of each child process into a row of the result table.

use super::{Ended, WorkerMessage};
use crate::output::layout;
use crate::output::words::thousands;
use crate::table::{Failure, ModelRow, Searched, failures, outcome};

/// Formats the progress line that is printed when a check finishes.
pub(super) fn finished_line(row: &ModelRow) -> String {
    let verdict = outcome(row);
    let (count, unit) = (thousands(row.searched.count()), row.counted_unit());
    format!(
        "{}: {count} {unit}, {verdict}, {:.1} s",
        row.name, row.seconds
    )
}

/// Fills in `row` with the result of the search's child process.
pub fn row_of(mut row: ModelRow, ended: std::io::Result<Ended>) -> ModelRow {
    match ended {
        Err(e) => row.fail(format!("cannot start the process of this search: {e}")),
        Ok(ended) => {
            row.seconds = ended.took.as_secs_f64();
            match ended.said {
                Some(WorkerMessage::Found {
                    executions,
                    depth,
                    exhausted,
                    goals,
                }) => {
                    row.searched = Searched::of(executions, depth);
                    row.exhausted = exhausted;
                    row.goals = goals;
                }
                Some(WorkerMessage::Broke {
                    executions,
                    depth,
                    goals,
                    message,
                    diagram,
                }) => {
                    row.searched = Searched::of(executions, depth);
                    row.goals = goals;
                    row.failure = Some(Failure {
                        message: match depth {
                            Some(_) => format!("after {executions} states: {message}"),
                            None => format!("execution {executions}: {message}"),
                        },
                        diagram: Some(diagram.text()),
                        drawing: Some(diagram),
                    });
                }
                _ if ended.stderr.contains("has overflowed its stack") => row.fail(
                    "a thread has overflowed its stack, which has 8 MB in a user's check and 256 \
                     kB in a model: end the recursion, or keep large values on the heap",
                ),
                _ => row.fail(format!(
                    "the process of this search ended without a result:\n{}",
                    ended.stderr
                )),
            }
        }
    }
    row.judge();
    row
}

/// Prints each failure with its diagram. If `show` is set, also prints the expected failures.
pub fn print_diagrams(rows: &[ModelRow], show: bool) {
    for row in rows {
        let shown = row.failure.as_ref().or(row.found.as_ref().filter(|_| show));
        if let Some(failure) = shown {
            layout::print(&format!("\n{}: {}", row.name, failure.message.trim()));
            layout::print_unwrapped(&failures::diagram_text(failure));
        }
    }
}
