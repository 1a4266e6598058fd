//! Measures failovers under conditions that the user chooses, such as round-trip time and packet
//! loss. It produces a table, a plot, a JSON file and suggested timeouts.

pub mod arguments;
pub mod results;
pub mod suggestion;

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use arguments::Arguments;
use results::Results;
use suggestion::with_suggestion;

use crate::failover::rounds::Rounds;
use crate::failover::scenario::{Samples, Scenario, Workload};
use crate::support::disk::memory_note;
use crate::support::load::occupy_processors;

/// Runs the `situation` benchmark, writes its plot and JSON file, and returns the report to print.
/// The nodes keep their data under `scratch`. Progress messages are written to `progress`.
///
/// # Errors
/// If an argument is invalid, the cluster does not work under the given conditions, or a file
/// cannot be written.
pub fn run(
    arguments: &Arguments,
    scratch: &Path,
    progress: &mut dyn Write,
) -> Result<String, String> {
    let scenario = arguments.scenario()?;
    let dir = arguments.output().unwrap_or_else(|| scratch.into());
    let unwritable = |path: &Path, why| {
        format!(
            "cannot write {}: {why}; choose another --output",
            path.display()
        )
    };
    fs::create_dir_all(&dir).map_err(|why| unwritable(&dir, why))?;
    let samples = measure(arguments, &scenario, scratch, progress);
    let samples = samples.map_err(|why| with_suggestion(why, &scenario))?;
    let results = Results::new(scenario, arguments.workload(), arguments.busy, samples);
    let mut text = results.table();
    for (name, file, content) in [
        ("Plot", "situation.svg", results.plot()),
        ("JSON", "situation.json", results.json()),
    ] {
        let path = dir.join(file);
        fs::write(&path, content).map_err(|why| unwritable(&path, why))?;
        text += &format!("{name}: {}\n", path.display());
    }
    Ok(text + memory_note(scratch))
}

fn measure(
    arguments: &Arguments,
    scenario: &Scenario,
    scratch: &Path,
    progress: &mut dyn Write,
) -> Result<Samples, String> {
    let mut show = |line: String| drop(writeln!(progress, "{line}"));
    show(format!("starting {} nodes", scenario.nodes));
    let mut rounds = Rounds::start(scenario, scratch)?;
    let _load = occupy_processors(arguments.busy);
    let (seconds, failures) = arguments.extent();
    let has_workload = arguments.workload() != Workload::LIGHT;
    if has_workload {
        rounds.set_workload(arguments.workload())?;
    }
    for second in 1..=seconds {
        rounds.observe(Duration::from_secs(1))?;
        let needless = rounds.samples().needless_elections;
        show(format!(
            "second {second} of {seconds} without a failure: {needless} elections"
        ));
    }
    let of_workload = has_workload.then(|| rounds.samples().clone());
    if has_workload && failures > 0 {
        rounds.set_workload(Workload::LIGHT)?;
    }
    for failure in 1..=failures {
        let outage = rounds.fail_leader()?.outage;
        show(format!(
            "failure {failure} of {failures}: outage {outage:.1?}"
        ));
    }
    let mut samples = rounds.samples().clone();
    // If the user chose a workload, restore the write statistics from before the first failover.
    // The failovers ran with `Workload::LIGHT`, whose writes would distort the results.
    if let Some(before) = of_workload {
        (samples.writes, samples.failed_writes) = (before.writes, before.failed_writes);
        samples.omitted_writes = before.omitted_writes;
    }
    Ok(samples)
}
