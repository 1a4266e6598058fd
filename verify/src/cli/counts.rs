//! Stores how many executions or states each search is expected to visit. These counts serve as
//! cost estimates for scheduling the checks, and show which searches have grown. A changed count
//! produces a note, not a failure.

use std::fs;

use biglock_verify_report::catalogue::{Bug, with_tally};
use biglock_verify_report::report::{Golden, ModelRow, Size, layout};

use super::context::{COUNT_FILES, root};
use super::jobs::{JOBS, all_names};

/// The cost of a search without a stored count.
const UNKNOWN_COST: u64 = 20_000;

/// The estimated cost of running a simulator test with one seed, measured in loom executions.
pub(super) const SEED_COST: u64 = 1_000;

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_default()
}

/// Reads the stored counts of all models and explorations.
pub(super) fn stored() -> Golden {
    Golden::parse(&COUNT_FILES.map(read).join("\n"))
}

/// Estimates a search's run time from its stored count. The unit is one loom execution.
pub(super) fn cost(stored: &Golden, row: &ModelRow) -> u64 {
    match stored.count(&row.name) {
        Some(states) if row.level == "messages" => states / 2,
        count => count.unwrap_or(UNKNOWN_COST),
    }
}

/// Compares this run's counts with the stored counts, and returns a note if they differ. With
/// `bless`, first stores the counts of the searches that passed, and deletes the counts of searches
/// that no longer exist.
pub(super) fn compare(rows: &[ModelRow], bless: bool) -> Result<Option<String>, String> {
    let rows: Vec<ModelRow> = rows
        .iter()
        .filter(|row| !row.is_sample())
        .cloned()
        .collect();
    let exists = |name: &str| all_names().any(|other| other == name);
    if bless {
        let (orders, models): (Vec<_>, Vec<_>) = rows
            .iter()
            .cloned()
            .partition(|row| row.level == "messages");
        for (file, rows) in COUNT_FILES.into_iter().zip([models, orders]) {
            let mut counts = Golden::parse(&read(file));
            counts.bless(&rows, exists);
            fs::write(root().join(file), counts.print()).map_err(|e| format!("{file}: {e}"))?;
        }
    }
    Ok(stored().note(&rows, exists))
}

/// Prints a note if the manual's table of planted bugs is outdated, or updates it with `bless`.
/// `rows` must include all default searches.
pub(super) fn compare_tally(bugs: &[Bug], rows: &[ModelRow], bless: bool) -> Result<(), String> {
    const MANUAL: &str = "docs/verification.md";
    let default = JOBS.iter().filter(|job| job.declared.size == Size::Default);
    let rows = default.filter_map(|job| rows.iter().find(|row| row.name == job.row.name));
    let old = read(MANUAL);
    let new = with_tally(&old, bugs, &Vec::from_iter(rows));
    if old.is_empty() || old.lines().eq(new.lines()) {
        return Ok(());
    }
    if bless {
        return fs::write(root().join(MANUAL), new).map_err(|e| format!("{MANUAL}: {e}"));
    }
    layout::print(&format!(
        "Note: {MANUAL} miscounts the planted bugs; `--bless` updates it."
    ));
    Ok(())
}
