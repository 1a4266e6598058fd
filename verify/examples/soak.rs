//! Runs the simulator's tests (the lab suite) with new seeds on all cores for a given time. Stops
//! at the first failure and prints how to reproduce it.
//!
//! ```sh
//! cargo run --release -p biglock-verify --example soak -- --minutes 60
//! cargo run --release -p biglock-verify --example soak -- --seeds 1000 figure_8
//! ```
//!
//! The program catches the panics of the tests, so it refuses to run with `panic = "abort"`.
//! `just soak` overrides that setting.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use biglock_verify::simulator::lab::Test;
use biglock_verify::simulator::lab::seeds::{Until, run_until};
use clap::Parser;

/// Runs the lab suite with new seeds on all cores.
#[derive(Parser)]
struct Options {
    /// The run time in minutes.
    #[arg(long, default_value_t = 10.0, value_parser = minutes)]
    minutes: f64,
    /// Stop after this many seeds of each test.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first seed. Default: a random one.
    #[arg(long)]
    from: Option<u64>,
    /// Run only the tests whose name contains this.
    #[arg(default_value = "")]
    filter: String,
}

fn minutes(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(minutes) if f64::is_normal(minutes) && minutes > 0.0 => Ok(minutes),
        _ => Err("the number of minutes must be greater than 0, for example 0.5".into()),
    }
}

#[allow(clippy::disallowed_methods, reason = "the run time is real time")]
fn main() -> ExitCode {
    let options = Options::parse();
    if cfg!(panic = "abort") {
        eprintln!(
            "the tests must be able to catch panics, but your Cargo configuration has \
             `panic = \"abort\"`: pass `--config \"profile.release.panic='unwind'\"` to Cargo"
        );
        return ExitCode::FAILURE;
    }
    let tests: Vec<&Test> = biglock_verify::labs::all()
        .filter(|test| test.name.contains(&options.filter))
        .collect();
    if tests.is_empty() {
        eprintln!("no test has {:?} in its name", options.filter);
        return ExitCode::FAILURE;
    }
    // Limit the random seed to 32 bits, so that it is easy to type when reproducing a failure.
    let from = options.from.unwrap_or_else(|| fastrand::u64(..1 << 32));
    let cores = thread::available_parallelism().map_or(1, usize::from);
    println!(
        "{} tests, {cores} cores, {} minutes, seeds from {from}",
        tests.len(),
        options.minutes
    );

    let start = Instant::now();
    let minutes = Duration::from_secs_f64(options.minutes * 60.0);
    let ended = AtomicU64::new(0);
    let last = options
        .seeds
        .map_or(u64::MAX, |seeds| from.saturating_add(seeds - 1));
    let ran = thread::scope(|scope| {
        let (done, over) = channel::<()>();
        let (tests, ended) = (&tests, &ended);
        let soak = scope.spawn(move || {
            let goes_on = || start.elapsed() < minutes;
            let passed = || {
                ended.fetch_add(1, Ordering::Relaxed);
            };
            let ran = run_until(
                tests,
                from..=last,
                cores,
                Until::FirstFailure,
                goes_on,
                passed,
            );
            drop(done);
            ran
        });
        while over.recv_timeout(Duration::from_secs(10)) == Err(RecvTimeoutError::Timeout) {
            let runs = ended.load(Ordering::Relaxed);
            let seconds = start.elapsed().as_secs();
            println!(
                "{seconds:6} s: {runs} runs, {} seeds of each",
                runs / tests.len() as u64
            );
        }
        soak.join().expect("a failed test does not panic here")
    });
    let runs = ended.into_inner();
    if !ran.passed() {
        println!("FAILED after {runs} runs");
        return ExitCode::FAILURE;
    }
    println!("{runs} runs passed in {:?}", start.elapsed());
    ExitCode::SUCCESS
}
