//! Runs a workload under a tool such as callgrind or strace, and turns the tool's output into
//! counts per operation.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::{env, fs, mem};

use biglock_benches::support::processes::reason;
use tempfile::TempDir;

use super::job::{Job, MARK, Reading, Report};

/// The suffix of the error message for a tool that is not installed. Such an error does not fail
/// the benchmark.
pub(super) const ABSENT: &str = "is not in the PATH";

/// Event counts by name. Depending on what is counted, each key is a function, a system call, a
/// kind of allocation or a kind of context switch.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Profile(BTreeMap<String, f64>);

impl Profile {
    pub(super) fn get(&self, name: &str) -> f64 {
        self.0.get(name).copied().unwrap_or_default()
    }

    pub(super) fn total(&self) -> f64 {
        self.0.values().sum()
    }

    /// The names, ordered by the absolute values of their counts.
    pub(super) fn largest_first(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.0.keys().map(String::as_str).collect();
        names.sort_by(|one, other| self.get(other).abs().total_cmp(&self.get(one).abs()));
        names
    }

    pub(super) fn add_scaled(&mut self, other: &Profile, factor: f64) {
        for (name, count) in &other.0 {
            self.add(name, factor * count);
        }
    }

    fn add(&mut self, name: &str, count: f64) {
        *self.0.entry(name.into()).or_default() += count;
    }
}

/// A quantity to count. Each has a column in the printed table.
#[derive(Clone, Copy, Debug)]
pub(super) enum Counter {
    Instructions,
    SystemCalls,
    Allocations,
    ContextSwitches,
}

impl Counter {
    pub(super) const ALL: [Counter; 4] = [
        Counter::Instructions,
        Counter::SystemCalls,
        Counter::Allocations,
        Counter::ContextSwitches,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Counter::Instructions => "instructions",
            Counter::SystemCalls => "system calls",
            Counter::Allocations => "allocations",
            Counter::ContextSwitches => "context switches",
        }
    }

    /// Runs `job` in a child process. Returns the counts per election or commit, and the number of
    /// rounds that were discarded because their election was invalid.
    pub(super) fn count(self, job: &Job, scratch: &Path) -> Result<(Profile, usize), String> {
        let dir = TempDir::new_in(scratch).map_err(|why| format!("{scratch:?}: {why}"))?;
        let report = run(self.command(job)?.current_dir(&dir))?;
        let read = |file: &str| {
            let text = fs::read_to_string(dir.path().join(file));
            text.map_err(|why| format!("the tool's file {file} can't be read: {why}"))
        };
        let intervals = match self {
            Counter::Instructions => (1..=report.marks.len())
                .map(|mark| Ok(instructions(&read(&format!("callgrind.{mark}"))?)))
                .collect::<Result<_, String>>()?,
            Counter::SystemCalls => system_calls(&read("strace")?),
            Counter::Allocations => {
                differences(&report, ["new", "resized"], |mark| mark.allocations)
            }
            Counter::ContextSwitches => {
                let kinds = ["voluntary", "involuntary"];
                differences(&report, kinds, |mark| mark.context_switches)
            }
        };
        let invalid = report
            .operations
            .iter()
            .filter(|&&count| count == 0)
            .count();
        Ok((per_operation(&intervals, &report.operations)?, invalid))
    }

    /// Builds the command that re-executes this benchmark to run `job`, under valgrind or strace if
    /// this counter needs such a tool.
    fn command(self, job: &Job) -> Result<Command, String> {
        let program = env::current_exe().map_err(|why| format!("this program is gone: {why}"))?;
        let mut command = match self {
            Counter::Instructions => {
                let mut valgrind = Command::new("valgrind");
                valgrind.args(["--quiet", "--tool=callgrind", "--fair-sched=try"]);
                valgrind.args(["--callgrind-out-file=callgrind", "--separate-recs=1"]);
                valgrind.args([
                    "--compress-strings=no",
                    "--compress-pos=no",
                    "--dump-line=no",
                ]);
                valgrind.arg(format!("--dump-before={MARK}")).arg(program);
                valgrind
            }
            Counter::SystemCalls => {
                let mut strace = Command::new("strace");
                // With `-I2`, SIGTERM ends strace and the job.
                strace.args(["-I2", "-f", "-s0", "-everbose=none", "-ostrace"]);
                strace.arg(program);
                strace
            }
            Counter::Allocations | Counter::ContextSwitches => Command::new(program),
        };
        command.args(job.arguments());
        Ok(command)
    }
}

fn run(command: &mut Command) -> Result<Report, String> {
    let program = Path::new(command.get_program()).file_name();
    let program = program.unwrap_or_default().to_string_lossy().into_owned();
    let ended = biglock_launcher::output(command).map_err(|why| match why.kind() {
        ErrorKind::NotFound => format!("the program `{program}` {ABSENT}"),
        _ => format!("`{program}` did not start: {why}"),
    })?;
    serde_json::from_slice(&ended.stdout).map_err(|_| {
        let (errors, status) = (String::from_utf8_lossy(&ended.stderr), ended.status);
        let why = reason(&errors).map_or(status.to_string(), String::from);
        format!("`{program}` failed: {why}")
    })
}

/// Computes the counts per election or commit. For each valid round, the counts of the idle
/// interval are subtracted from those of the work interval, and divided by the number of
/// operations.
///
/// The result is the interquartile mean of the rounds. The outliers are dropped because a stall of
/// the machine can shift work into the wrong interval.
fn per_operation(intervals: &[Profile], operations: &[u64]) -> Result<Profile, String> {
    if intervals.len() != 3 * operations.len() {
        return Err(format!("the tool did not see each call of {MARK}"));
    }
    let mut rounds = Vec::new();
    for ([_preparation, work, idle], &operations) in intervals.as_chunks().0.iter().zip(operations)
    {
        if operations > 0 {
            let mut round = Profile::default();
            round.add_scaled(work, 1.0 / operations as f64);
            round.add_scaled(idle, -1.0 / operations as f64);
            rounds.push(round);
        }
    }
    if rounds.is_empty() {
        return Err("the machine was too busy for a valid election".into());
    }
    rounds.sort_by(|one, other| one.total().total_cmp(&other.total()));
    let quarter = rounds.len() / 4;
    let middle = &rounds[quarter..rounds.len() - quarter];
    let mut mean = Profile::default();
    for round in middle {
        mean.add_scaled(round, 1.0 / middle.len() as f64);
    }
    Ok(mean)
}

/// Converts the child process's cumulative readings of allocations or context switches into counts
/// per interval, by subtracting consecutive readings.
fn differences(report: &Report, kinds: [&str; 2], read: fn(&Reading) -> [f64; 2]) -> Vec<Profile> {
    let mut previous = Reading::default();
    let interval = |mark: &Reading| {
        let (before, after) = (read(&mem::replace(&mut previous, *mark)), read(mark));
        Profile(
            [0, 1]
                .map(|kind| (kinds[kind].into(), after[kind] - before[kind]))
                .into(),
        )
    };
    report.marks.iter().map(interval).collect()
}

/// Parses an uncompressed callgrind dump into each function's instruction count, excluding callees.
fn instructions(dump: &str) -> Profile {
    let (mut profile, mut function, mut lines) = (Profile::default(), "", dump.lines());
    while let Some(line) = lines.next() {
        if let Some(name) = line.strip_prefix("fn=") {
            function = name;
        } else if line.starts_with("calls=") {
            // Skip the next line, which holds the callee's cost. That cost is already counted in
            // the callee's own `fn=` section.
            lines.next();
        } else if line.starts_with(|first: char| first.is_ascii_digit()) {
            let cost = line.split(' ').nth(1).and_then(|cost| cost.parse().ok());
            profile.add(function, cost.unwrap_or_default());
        }
    }
    profile
}

/// Counts the system calls in a log of `strace -f`. The log is split into intervals at each `MARK`
/// call, and the result has one profile per interval. A system call belongs to the interval in
/// which it returns. Failed calls are counted separately, under names such as `recvfrom: EAGAIN`.
fn system_calls(log: &str) -> Vec<Profile> {
    let (mut intervals, mut interval) = (Vec::new(), Profile::default());
    let mut unfinished = BTreeMap::new();
    for (thread, text) in log.lines().filter_map(|line| line.split_once(' ')) {
        let text = text.trim_start();
        let call = if text.starts_with("<...") {
            unfinished.remove(thread)
        } else {
            call_name(text)
        };
        let Some(call) = call else {
            continue;
        };
        if text.ends_with("<unfinished ...>") {
            unfinished.insert(thread, call);
        } else if call == MARK {
            intervals.push(mem::take(&mut interval));
        } else if let Some((_, error)) = text.rsplit_once(" = -1 ") {
            let error = error.split(' ').next().unwrap_or_default();
            interval.add(&format!("{call}: {error}"), 1.0);
        } else {
            interval.add(call, 1.0);
        }
    }
    intervals
}

/// The name of the system call in a line of strace, or `None` if the line reports a signal or exit.
fn call_name(text: &str) -> Option<&str> {
    match text.split_once('(')? {
        ("futex", arguments) if arguments.contains("FUTEX_WAIT") => Some("futex wait"),
        ("futex", arguments) if arguments.contains("FUTEX_WAKE") => Some("futex wake"),
        (name, _) => (!name.contains(' ')).then_some(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profile<const N: usize>(counts: [(&str, f64); N]) -> Profile {
        Profile(counts.map(|(name, count)| (name.into(), count)).into())
    }

    #[test]
    fn preparation_idle_time_invalid_rounds_and_outliers_do_not_count() {
        let round = |work: f64| [9000.0, work + 7.0, 7.0].map(|count| profile([("send", count)]));
        let intervals = [20.0, 5000.0, 28.0, 0.0, 900.0].map(round).concat();
        let counts = per_operation(&intervals, &[2, 0, 2, 2, 2]);
        assert_eq!(counts, Ok(profile([("send", 12.0)])));
        assert!(per_operation(&intervals, &[0; 5]).is_err(), "all invalid");
        assert!(per_operation(&intervals, &[1; 4]).is_err(), "extra marks");
    }

    #[test]
    fn the_instructions_of_a_callee_count_once() {
        let dump = "events: Ir\nsummary: 57\n\nfn=step\n0 5\ncfn=malloc\ncalls=2 0\n0 40\n0 12\n\n\
            fn=malloc\n0 40\n\ntotals: 57\n";
        let expected = profile([("step", 17.0), ("malloc", 40.0)]);
        assert_eq!(instructions(dump), expected);
    }

    #[test]
    fn an_interrupted_line_of_strace_is_one_call() {
        let log = "7     futex(0x10, FUTEX_WAIT_BITSET_PRIVATE, 0 <unfinished ...>\n\
            8     getrusage(RUSAGE_SELF, 0x20) = 0\n\
            8     recvfrom(3, 0x30, 9, MSG_DONTWAIT) = -1 EAGAIN (Resource unavailable)\n\
            8     --- SIGCHLD (Child exited) ---\n\
            8     getrusage(RUSAGE_SELF,  <unfinished ...>\n\
            7     <... futex resumed>)  = 0\n\
            8     <... getrusage resumed>0x20) = 0\n\
            8     exit_group(0) = ?\n";
        let second = profile([("futex wait", 1.0), ("recvfrom: EAGAIN", 1.0)]);
        assert_eq!(system_calls(log), [Profile::default(), second]);
    }

    #[test]
    fn a_missing_tool_is_named() {
        let why = run(&mut Command::new("missing-tool")).expect_err("no such program");
        assert_eq!(why, "the program `missing-tool` is not in the PATH");
    }
}
