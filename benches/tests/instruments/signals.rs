//! Tests pausing and cancelling a benchmark. Each test re-executes this program as the benchmark.

use std::process::Command;
use std::time::Duration;
use std::{env, io};

use biglock_benches::failover::rounds::Rounds;
use biglock_benches::failover::scenario::{Failure, Scenario};
use biglock_benches::support::results::nanos;
use biglock_benches::support::stopwatch::pause;
use biglock_launcher::{Lines, Process, Signal};
use tempfile::TempDir;

use crate::scratch;

/// The environment variable that passes a data directory to the child process. It is set only in
/// the child, so it also tells a test to act as the benchmark.
const DIRECTORY: &str = "BIGLOCK_DIRECTORY_OF_RUN";
const LIMIT: Duration = Duration::from_secs(120);

/// Re-executes the current test in a child process, and waits until the child prints `ready`.
fn start_run() -> (Process, Lines, TempDir) {
    let (test, dir) = (
        std::thread::current(),
        TempDir::new_in(scratch()).expect("a directory"),
    );
    let mut command = Command::new(env::current_exe().expect("this program"));
    command.args([test.name().expect("a name"), "--exact", "--nocapture"]);
    let (run, output, _) =
        Process::with_lines(command.env(DIRECTORY, dir.path())).expect("a process");
    output.find(&["ready"], LIMIT);
    (run, output, dir)
}

/// Starts a cluster if this is the child process that acts as the benchmark, and otherwise returns
/// `None`. The 20 ms RTT ensures that the client nearly always has a write in flight.
fn cluster_of_run() -> Option<Rounds> {
    let mut scenario = Scenario::new(Failure::Silent, 3);
    scenario.network.round_trip = Duration::from_millis(20);
    Some(Rounds::start(&scenario, env::var_os(DIRECTORY)?.as_ref()).expect("a cluster"))
}

fn await_end_of_input() {
    println!("ready");
    assert_eq!(io::stdin().lines().count(), 0);
}

#[test]
#[cfg(unix)]
fn a_cancelled_run_ends_even_a_stopped_child() {
    use std::os::unix::process::ExitStatusExt;
    if let Some(_cluster) = cluster_of_run() {
        let child = Process::start(&mut Command::new("cat")).expect("a process");
        child.signal(Signal::STOP).expect("a signal");
        return await_end_of_input();
    }
    for signal in [Signal::TERM, Signal::INT] {
        let (mut run, output, _dir) = start_run();
        run.signal(signal).expect("a signal");
        // Wait for the end of the benchmark's output. The suspended `cat` inherited the same pipe,
        // so the output ends only when both processes have exited.
        output.rest(LIMIT);
        assert_eq!(
            run.wait().expect("a status").signal(),
            Some(signal.as_raw())
        );
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs the signals of Unix")]
fn a_pause_during_a_write_is_measured() {
    const PAUSE: Duration = Duration::from_millis(300);
    if let Some(mut rounds) = cluster_of_run() {
        await_end_of_input();
        // Assert only a minimum for the measured pause, so that the test also passes on a slow
        // machine.
        return assert!((0..100).any(|_| {
            rounds.observe(Duration::ZERO).expect("a write");
            rounds.samples().stall > nanos(PAUSE / 3)
        }));
    }
    let (mut run, _output, _dir) = start_run();
    run.signal(Signal::STOP).expect("a signal");
    pause(PAUSE);
    run.signal(Signal::CONT).expect("a signal");
    assert!(run.wait().expect("a status").success());
}
