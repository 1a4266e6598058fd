//! These tests run the two helpers below as if they were tests of another package.

use std::path::Path;
use std::{env, thread};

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

/// The cases share one test, because a signal reaches every `repeat` in this process.
#[test]
fn the_runs_end_when_all_have_passed_or_one_fails_or_a_signal_arrives() {
    let tests = [
        helper("helper_that_fails_in_run_7"),
        helper("helper_that_never_ends"),
    ];
    let mut passed = 0;
    let ended = repeat(&tests[..1], 6, |_| passed += 1);
    assert!(matches!(ended, Ok(Ended::Passed)) && passed == 6);

    let Ok(Ended::Failed(run)) = repeat(&tests[..1], 1000, |_| ()) else {
        panic!("no run has failed");
    };
    let output = fs::read_to_string(&run.output).unwrap();
    assert!(
        run.number == 7 && output.contains("it is run 7"),
        "{output}"
    );
    drop(run);

    // Dropping the interrupted run would never return if it did not kill the test.
    let interrupt = |_: &Test| signal_hook::low_level::raise(SIGHUP).unwrap();
    let ended = repeat(&tests, 1, interrupt);
    assert!(matches!(ended, Ok(Ended::Interrupted(SIGHUP, running)) if running.len() == 1));
}
