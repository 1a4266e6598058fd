//! Measures the rows of the table, each in a process of its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::rows::{Kind, Row};
use super::table::{Figures, OUTPUT, reason};
use crate::support::results::{Commits, Elections, Failovers, load, save};
use crate::support::stopwatch::now;

/// How long criterion measures elections and commits, in seconds.
const SECONDS: &str = "3";

/// The measurement of a table. Saves the samples of all its rows, as a run of the targets does.
pub(super) struct Measurement {
    scratch: PathBuf,
    arguments: Vec<String>,
    /// What the processes have printed.
    output: String,
    elections: Vec<Elections>,
    failovers: Vec<Failovers>,
    commits: Vec<Commits>,
}

impl Measurement {
    /// Begins without samples. The processes get these arguments.
    pub(super) fn start(scratch: &Path, arguments: &[String]) -> Measurement {
        Measurement {
            scratch: scratch.into(),
            arguments: arguments.into(),
            output: String::new(),
            elections: Vec::new(),
            failovers: Vec::new(),
            commits: Vec::new(),
        }
    }

    /// Measures a row.
    pub(super) fn row(&mut self, row: &Row) -> Result<Figures, String> {
        let begin = now();
        self.run(&row.benchmark())?;
        let age = now().since(begin);
        let scratch = &self.scratch;
        let figures = match row.kind {
            Kind::Election { .. } => {
                let new = keep(scratch, "elections", age, &mut self.elections)?;
                Figures::of_elections(new)
            }
            Kind::Failover(_) => {
                let new = keep(scratch, "failover", age, &mut self.failovers)?;
                Figures::of_failovers(new)
            }
            Kind::Commit(_) => {
                let new = keep(scratch, "replication", age, &mut self.commits)?;
                Figures::of_commits(new)
            }
        };
        figures.ok_or_else(|| "the run was too short for a sample".into())
    }

    /// Runs one of criterion's benchmarks.
    fn run(&mut self, benchmark: &str) -> Result<(), String> {
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut process = Command::new(program);
        process.args([benchmark, "--exact", "--measurement-time", SECONDS]);
        let ended = process.args(&self.arguments).output();
        let ended = ended.map_err(|error| format!("no process started: {error}"))?;
        let errors = String::from_utf8_lossy(&ended.stderr);
        self.output += &String::from_utf8_lossy(&ended.stdout);
        if !ended.status.success() {
            self.output += &errors;
        }
        let written = fs::write(self.scratch.join(OUTPUT), &self.output);
        written.map_err(|error| format!("{OUTPUT} can't be written: {error}"))?;
        match ended.status.success() {
            true => Ok(()),
            false => Err(reason(&errors).map_or_else(|| ended.status.to_string(), str::to_string)),
        }
    }
}

/// Loads the samples that a process saved within this time, and adds them to those of the earlier
/// processes in the same file.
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
