//! Runs the tests that the arguments select, and prints the result.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::arguments::{Arguments, HELP};
use crate::programs;
use crate::runs::{self, Ended, Run};

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Some("-h" | "--help") = arguments.first().map(String::as_str) {
        print!("{HELP}");
        return ExitCode::SUCCESS;
    }
    match Arguments::parse(arguments).and_then(|arguments| run(&arguments)) {
        Ok(code) => code,
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::from(2)
        }
    }
}

#[allow(clippy::disallowed_methods, reason = "it shows real time")]
fn run(arguments: &Arguments) -> Result<ExitCode, String> {
    let tests = programs::find(arguments)?;
    println!("{} times each:", arguments.runs);
    for test in &tests {
        println!("  {}", test.name);
    }
    // On a terminal, each progress line replaces the previous one, so they can be more frequent.
    let (pause, erase, end) = if io::stderr().is_terminal() {
        (Duration::from_millis(500), "\r\x1b[K", "")
    } else {
        (Duration::from_secs(10), "", "\n")
    };
    let all = arguments.runs.saturating_mul(tests.len() as u64);
    let (start, mut next_line) = (Instant::now(), pause);
    let (mut passed, mut passed_by_test) = (0, BTreeMap::<String, u64>::new());
    let ended = runs::repeat(&tests, arguments.runs, |test| {
        passed += 1;
        *passed_by_test.entry(test.name.clone()).or_default() += 1;
        if start.elapsed() >= next_line {
            next_line = start.elapsed() + pause;
            let seconds = start.elapsed().as_secs_f64();
            let left = seconds * (all - passed) as f64 / passed as f64;
            // Ignore write errors, so that the tests keep running if standard error is closed.
            let line =
                format!("{passed} of {all} runs passed, {seconds:.0} s, about {left:.0} s left");
            let _ = write!(io::stderr(), "{erase}{line}{end}");
        }
    });
    let _ = write!(io::stderr(), "{erase}");
    Ok(match ended.map_err(|why| format!("cannot run {why}"))? {
        Ended::Passed => {
            println!("all {all} runs passed in {} s", start.elapsed().as_secs());
            ExitCode::SUCCESS
        }
        Ended::Failed(run) => {
            let (name, number) = (&run.test.name, run.number);
            let passed = passed_by_test.get(name).unwrap_or(&0);
            println!("\n{name} failed in run {number}. It had passed {passed} times.\n");
            let output = fs::read(&run.output).unwrap_or_default();
            println!("{}", String::from_utf8_lossy(&output).trim());
            match keep(&run) {
                Ok(file) => println!("\nThis output is kept in {}", file.display()),
                Err(why) => eprintln!("\nThis output is not kept: {why}"),
            }
            ExitCode::FAILURE
        }
        Ended::Interrupted(signal, running) => {
            println!("interrupted after {passed} runs that passed");
            for run in running {
                let seconds = run.start.elapsed().as_secs();
                println!("  {} was running, for {seconds} s", run.test.name);
            }
            ExitCode::from(u8::try_from(128 + signal).unwrap_or(1))
        }
    })
}

/// Saves the output of a failed run, and returns the file's path. The file is in a directory such
/// as `target/debug/failed`, so `cargo clean` deletes it.
fn keep(run: &Run<'_>) -> io::Result<PathBuf> {
    let dir = run.test.program.parent().and_then(Path::parent);
    let dir = dir.unwrap_or(Path::new("")).join("failed");
    fs::create_dir_all(&dir)?;
    let file = dir.join(format!(
        "{}-{}.txt",
        run.test.name.replace("::", "-"),
        run.number
    ));
    fs::copy(&run.output, &file).map(|_| file)
}
