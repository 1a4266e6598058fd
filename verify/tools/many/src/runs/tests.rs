//! These tests run the two helpers below as if they were tests of another package.

use std::env;
use std::sync::mpsc::channel;
use std::thread;

use super::*;

/// Whether `repeat` started this process, in which case `CARGO_MANIFEST_DIR` is the temporary
/// directory. When `cargo test` runs the helper tests directly, they must do nothing.
fn is_helper() -> bool {
    let dir = env::var_os("CARGO_MANIFEST_DIR");
    dir.is_some_and(|dir| Path::new(&dir) == env::temp_dir())
}

#[test]
fn helper_that_fails_in_run_7() {
    if is_helper() {
        assert_ne!(env::var("BIGLOCK_SEED").as_deref(), Ok("7"), "it is run 7");
    }
}

#[test]
fn helper_that_never_ends() {
    while is_helper() {
        thread::park();
    }
}

fn helper(name: &str) -> Test {
    Test {
        dir: env::temp_dir(),
        program: env::current_exe().expect("a program"),
        name: format!("runs::tests::{name}"),
    }
}

#[test]
fn all_runs_pass_or_the_first_failure_is_reported() {
    let tests = [helper("helper_that_fails_in_run_7")];
    let mut shown = 0;
    let ended = repeat(&tests, 6, channel(), |passed| shown = passed);
    assert_eq!((ended, shown), (Ok(Ended::Passed(6)), 6));

    let ended = repeat(&tests, 1000, channel(), |_| {}).unwrap();
    let Ended::Failed {
        test: 0,
        run: 7,
        passed,
        output,
    } = ended
    else {
        panic!("{ended:?}");
    };
    // Runs are parallel, so some later runs may have passed before run 7 failed.
    assert!(passed < 900, "the runs continue after the failure");
    let output = String::from_utf8_lossy(&output).into_owned();
    assert!(output.contains("it is run 7"), "{output}");
}

/// The test would not end if the processes were left running.
#[test]
fn a_signal_kills_the_tests_that_run() {
    let tests = [helper("helper_that_never_ends")];
    let (sender, events) = channel();
    let signals = sender.clone();
    let interrupt = move |_| drop(signals.send(Event::Interrupted(2)));
    let ended = repeat(&tests, 1000, (sender, events), interrupt).unwrap();
    let Ended::Interrupted {
        signal: 2,
        passed: 0,
        ..
    } = ended
    else {
        panic!("{ended:?}");
    };
}

#[test]
fn a_program_that_does_not_exist_is_named() {
    let mut test = helper("any");
    test.program = "/does/not/exist".into();
    let why = repeat(&[test], 1, channel(), |_| {}).unwrap_err();
    assert!(why.starts_with("runs::tests::any cannot run: "), "{why}");
}
