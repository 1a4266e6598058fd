//! Runs the tests that the arguments select, and prints the result.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc::{Sender, channel};
use std::{fs, io, thread};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::arguments::{Arguments, HELP};
use crate::programs::{self, Test};
use crate::progress::Progress;
use crate::runs::{self, Ended, Event};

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

fn run(arguments: &Arguments) -> Result<ExitCode, String> {
    let tests = programs::find(arguments)?;
    println!("{} times each:", arguments.runs);
    for test in &tests {
        println!("  {}", test.name);
    }
    let (sender, events) = channel();
    listen(sender.clone())?;
    let mut progress = Progress::new(arguments.runs * tests.len() as u64);
    let ended = runs::repeat(&tests, arguments.runs, (sender, events), |passed| {
        progress.show(passed)
    })?;
    progress.clear();
    Ok(match ended {
        Ended::Passed(runs) => {
            println!("all {runs} runs passed in {} s", progress.seconds());
            ExitCode::SUCCESS
        }
        Ended::Failed {
            test,
            run,
            passed,
            output,
        } => {
            let test = &tests[test];
            let name = &test.name;
            println!("\n{name} failed in run {run}. It had passed {passed} times.\n");
            println!("{}", String::from_utf8_lossy(&output).trim());
            match keep(test, run, &output) {
                Ok(file) => println!("\nThis output is kept in {}", file.display()),
                Err(why) => eprintln!("\nThis output is not kept: {why}"),
            }
            ExitCode::FAILURE
        }
        Ended::Interrupted {
            signal,
            passed,
            running,
        } => {
            println!("interrupted after {passed} runs that passed");
            for (name, seconds) in running {
                println!("  {name} was running, for {seconds} s");
            }
            ExitCode::from(u8::try_from(128 + signal).unwrap_or(1))
        }
    })
}

/// Saves the output of a failed run, and returns the file's path. The file is in a directory such
/// as `target/debug/failed`, so `cargo clean` deletes it.
fn keep(test: &Test, run: u64, output: &[u8]) -> io::Result<PathBuf> {
    let dir = test.program.parent().and_then(Path::parent);
    let dir = dir.unwrap_or(Path::new("")).join("failed");
    fs::create_dir_all(&dir)?;
    let file = dir.join(format!("{}-{run}.txt", test.name.replace("::", "-")));
    fs::write(&file, output).map(|()| file)
}

/// Spawns a thread that forwards termination signals to `events`.
fn listen(events: Sender<Event>) -> Result<(), String> {
    let failed = |why| format!("cannot install the signal handlers: {why}");
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP, SIGQUIT]).map_err(failed)?;
    let forward = move || {
        for signal in signals.forever() {
            let _ = events.send(Event::Interrupted(signal));
        }
    };
    let thread = thread::Builder::new().name("signals".into()).spawn(forward);
    thread.map(drop).map_err(failed)
}
