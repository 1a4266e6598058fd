//! Runs the benchmark for each row of the overview table in a child process.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use biglock_benches::failover::scenario::{Measured, Samples, Scenario, System};
use biglock_benches::has_flag;
use biglock_benches::report::latencies::Figures;
use biglock_benches::report::overview::Source;
use biglock_benches::report::rows::{Kind, Row};
use biglock_benches::support::disk::memory_note;
use biglock_benches::support::load::{Load, Ticks};
use biglock_benches::support::processes::{end_children_on_signal, reason};
use biglock_benches::support::results::{Commits, Elections, load, save};
use biglock_benches::support::stopwatch::now;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::files::{OUTPUT, criterion_dir, existing_files};
use super::plot::{PLOT, election_plot};
use crate::failovers::outage_name;
use crate::{commits, elections};

/// How long criterion measures elections and commits, in seconds.
const SECONDS: &str = "1.5";

/// The number of failovers per table row, for Biglock and for etcd. etcd gets fewer, because its
/// failovers take longer.
const ROUNDS: &str = "20";
const ETCD_ROUNDS: &str = "10";

/// Measures the rows of the overview table. It saves their samples in the same files as the
/// individual bench targets do.
pub(super) struct Measurement {
    scratch: PathBuf,
    arguments: Vec<String>,
    begin: Ticks,
    /// The combined output of the child processes so far.
    output: String,
    elections: Vec<Elections>,
    outages: Vec<Measured>,
    commits: Vec<Commits>,
}

impl Measurement {
    /// Starts a new measurement. `arguments` are passed on to the child process of every row.
    pub(super) fn start(scratch: &Path, arguments: &[String]) -> Measurement {
        end_children_on_signal();
        // Delete the previous run's plot. Otherwise, if all election benchmarks fail, the output
        // would point the user to that stale file.
        let _ = fs::remove_file(scratch.join(PLOT));
        Measurement {
            scratch: scratch.into(),
            arguments: arguments.into(),
            begin: Ticks::now(),
            output: String::new(),
            elections: Vec::new(),
            outages: Vec::new(),
            commits: Vec::new(),
        }
    }

    /// Runs one criterion benchmark in a child process, and returns the elapsed time. `extent`
    /// holds the criterion flags that set the sample count or measurement time.
    fn run(&mut self, benchmark: &str, extent: &[&str]) -> Result<Duration, String> {
        let begin = now();
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut process = Command::new(program);
        process.args([benchmark, "--exact"]).args(extent);
        let ended = biglock_launcher::output(process.args(&self.arguments));
        let ended = ended.map_err(|error| format!("no process started: {error}"))?;
        let errors = String::from_utf8_lossy(&ended.stderr);
        self.output += &String::from_utf8_lossy(&ended.stdout);
        if !ended.status.success() {
            self.output += &errors;
        }
        let written = fs::write(self.scratch.join(OUTPUT), &self.output);
        written.map_err(|error| format!("{OUTPUT} can't be written: {error}"))?;
        if ended.status.success() {
            Ok(now().since(begin))
        } else {
            Err(reason(&errors).map_or_else(|| ended.status.to_string(), str::to_string))
        }
    }
}

impl Source for Measurement {
    fn outages(&mut self, scenario: &Scenario) -> Result<Samples, String> {
        scenario.failure.check()?;
        let is_etcd = matches!(scenario.system, System::Etcd(_));
        let rounds = if is_etcd { ETCD_ROUNDS } else { ROUNDS };
        // Criterion rejects `--sample-size` together with `--quick`.
        let is_quick = self.arguments.iter().any(|argument| argument == "--quick");
        let extent: &[&str] = if is_quick {
            &[]
        } else {
            &["--sample-size", rounds]
        };
        let age = self.run(&outage_name(scenario), extent)?;
        let (_, samples) = keep(&self.scratch, "outage", age, &mut self.outages)?;
        Ok(samples.clone())
    }

    fn row(&mut self, row: &Row) -> Result<Figures, String> {
        let extent = ["--measurement-time", SECONDS];
        match row.kind {
            Kind::Election { pre_vote } => {
                let age = self.run(&elections::name(row.nodes, pre_vote, row.store), &extent)?;
                let new = keep(&self.scratch, "elections", age, &mut self.elections)?;
                let figures = Figures::of(&new.latencies, new.rejected);
                let written = fs::write(self.scratch.join(PLOT), election_plot(&self.elections));
                written.map_err(|error| format!("{PLOT} can't be written: {error}"))?;
                figures
            }
            Kind::Commit => {
                let age = self.run(&commits::name(row.nodes, row.store), &extent)?;
                let new = keep(&self.scratch, "replication", age, &mut self.commits)?;
                Figures::of(&new.latencies, 0)
            }
        }
    }

    fn files(&self) -> String {
        let plots = (!has_flag("--noplot") && !has_flag("-n")).then(criterion_dir);
        existing_files(&self.scratch, plots.as_deref()) + memory_note(&self.scratch)
    }

    fn load(&self) -> Load {
        Load::since(self.begin)
    }
}

/// Loads the result that a child process has just saved for `target`, appends it to `all`, and
/// returns it. `time` is how long the child ran. A file older than that is from an earlier run, and
/// is rejected.
///
/// Each child overwrites the file with only its own result, so this writes `all` back to the file.
fn keep<'a, T: Serialize + DeserializeOwned>(
    scratch: &Path,
    target: &str,
    time: Duration,
    all: &'a mut Vec<T>,
) -> Result<&'a T, String> {
    let saved = load::<Vec<T>>(scratch, target).filter(|(_, age)| *age <= time);
    let new = saved.and_then(|(mut saved, _)| saved.pop());
    all.push(new.ok_or("the process saved no samples")?);
    save(scratch, target, all).map_err(|error| format!("{target}.json: {error}"))?;
    Ok(&all[all.len() - 1])
}
