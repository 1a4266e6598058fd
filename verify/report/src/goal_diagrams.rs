//! Implements `--draw GOAL`, which draws a passing execution that satisfies one of a check's
//! reachability assertions (goals).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::diagram::Diagram;
use crate::html::Report;
use crate::options::Options;
use crate::output::layout;
use crate::output::words::{many, thousands};
use crate::suggestions::near;
use crate::workers::{Ended, Run, WorkerMessage, spread};

/// The maximum number of goals listed in the error message for an unknown goal.
const MAX_NAMED: usize = 24;

/// A check whose executions `--draw` can show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drawn {
    /// The check's name.
    pub name: &'static str,
    /// The property that the check verifies, as a sentence.
    pub property: &'static str,
    /// The goals that an execution can reach.
    pub goals: Vec<&'static str>,
}

/// Picks a check from `all` that has `goal`, and draws an execution that reaches the goal. Returns
/// whether such an execution was found. If `goal` is empty, lists all goals instead. `run` prepares
/// the child process for a check, given the check's name.
///
/// # Errors
/// If no check has the goal, or if a file cannot be written.
pub fn draw(
    all: &[Drawn],
    goal: &str,
    options: &Options,
    command: &str,
    run: impl Fn(&str) -> Run + Sync,
) -> Result<bool, String> {
    if goal.is_empty() {
        layout::print(list(all).trim_end());
        return Ok(true);
    }
    let (check, goal) = choose(all, goal, options.filter.as_deref())?;
    let report = options.begin_report(command)?;
    let name = check.name;
    let job = |_, _, progress: &dyn Fn(u64)| run(name).reaching(goal).start(progress);
    let finished = |ended: &std::io::Result<Ended>| match ended {
        Ok(ended) => format!("{name}, {:.1} s", ended.took.as_secs_f64()),
        Err(e) => format!("{name}: {e}"),
    };
    let ended = spread(&[name], 1, "searched", job, finished).pop();
    let ended = ended.ok_or("nothing ran")?;
    let ended = ended.map_err(|e| format!("cannot start the process of this check: {e}"))?;
    layout::print(&format!("\n{name}: {}", check.property));
    match ended.said {
        Some(WorkerMessage::Reached { diagram, .. }) => {
            layout::print_unwrapped(&format!("\n{}", diagram.screen_text()));
            if let Some(report) = report {
                write(&report, name, &diagram)?;
            }
            Ok(true)
        }
        Some(WorkerMessage::Broke { diagram, .. }) => {
            layout::print_unwrapped(&format!(
                "\nAn execution fails before any reaches {goal:?}:\n"
            ));
            layout::print_unwrapped(&diagram.screen_text());
            Ok(false)
        }
        Some(WorkerMessage::Found { executions, .. }) => {
            let searched = thousands(executions);
            layout::print_unwrapped(&format!(
                "\nNothing reaches {goal:?}; searched: {searched}."
            ));
            Ok(false)
        }
        _ => Err(format!("{name} ended without a result:\n{}", ended.stderr)),
    }
}

fn write(report: &Report, name: &str, diagram: &Diagram) -> Result<(), String> {
    report.execution(name, diagram)?;
    layout::print_unwrapped(&format!(
        "Diagram of {name}: {}",
        report.file(name).display()
    ));
    layout::print_unwrapped(&format!("Report: {}", report.page().display()));
    Ok(())
}

/// Formats a list of the checks, each followed by its goals.
fn list(all: &[Drawn]) -> String {
    let of = |check: &Drawn| {
        let goals = check.goals.iter().map(|goal| format!("    {goal}\n"));
        format!(
            "{}: {}\n{}",
            check.name,
            check.property,
            goals.collect::<String>()
        )
    };
    all.iter().map(of).collect()
}

/// Returns the first check that has a goal matching `goal`, along with the goal's full name. An
/// exact match is preferred to a partial match. If `filter` is the full name of a check, only that
/// check is considered.
fn choose<'a>(
    all: &'a [Drawn],
    goal: &str,
    filter: Option<&str>,
) -> Result<(&'a Drawn, &'static str), String> {
    let named = all.iter().position(|check| Some(check.name) == filter);
    let all = named.map_or(all, |at| &all[at..=at]);
    let wanted = goal.to_lowercase();
    let is_whole = |known: &str| known.to_lowercase() == wanted;
    let is_part =
        |known: &str| format!(" {}", known.to_lowercase()).contains(&format!(" {wanted}"));
    let find = |fits: &dyn Fn(&str) -> bool| {
        all.iter().find_map(|check| {
            let goal = check.goals.iter().find(|goal| fits(goal))?;
            Some((check, *goal))
        })
    };
    find(&is_whole).or_else(|| find(&is_part)).ok_or_else(|| {
        let known = || all.iter().flat_map(|check| &check.goals).copied();
        let near = near(goal, known()).join(", or ");
        let meant = match &near[..] {
            "" => String::new(),
            near => format!("; did you mean {near}?"),
        };
        let of = match all {
            [check] => check.name.into(),
            _ => many(all.len() as u64, "check"),
        };
        format!(
            "no goal of {of} has {goal:?} in its name{meant}\n{}",
            most_common(known(), MAX_NAMED)
        )
    })
}

/// Lists the `max` most common goals, for an error message.
fn most_common<'a>(goals: impl Iterator<Item = &'a str>, max: usize) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for goal in goals {
        *counts.entry(goal).or_default() += 1;
    }
    let mut goals: Vec<&str> = counts.keys().copied().collect();
    goals.sort_by_key(|goal| Reverse(counts[goal]));
    let others = goals.len().saturating_sub(max);
    goals.truncate(max);
    let others = match others {
        0 => String::new(),
        _ => format!("; {others} more with --draw alone"),
    };
    format!("goals: {}{others}", goals.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_goal_is_found_by_its_whole_name_or_a_part_of_it() {
        let check = |name, goals: &[&'static str]| Drawn {
            name,
            property: "it holds",
            goals: goals.into(),
        };
        let all = [
            check("a", &["a leader of term 2"]),
            check("b", &["a leader"]),
        ];
        let chosen = |goal, filter| choose(&all, goal, filter).map(|(check, _)| check.name);
        assert_eq!(chosen("a leader", None), Ok("b"));
        assert_eq!(chosen("Leader", None), Ok("a"));
        let error = chosen("term", Some("b")).unwrap_err();
        assert!(error.ends_with("goals: a leader"), "{error}");
    }
}
