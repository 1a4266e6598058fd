//! The watchdog. Each test runs again in a child process, and fails there.

use std::process::Command;
use std::time::Duration;
use std::{env, panic, thread};

use biglock::lock::{Activity, Step};
use biglock::{LocalNetwork, MemoryStorage};
use biglock_doubles::watchdog::{set_limit, start_node};

use crate::harness::{bench, config};

/// The output of a process in which the current test runs `body`.
fn failure_of(body: fn()) -> String {
    const CHILD: &str = "BIGLOCK_WATCHDOG_CHILD";
    if env::var_os(CHILD).is_some() {
        body();
        unreachable!("the body hangs or panics");
    }
    let child = Command::new(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap()])
        .env(CHILD, "1")
        .output()
        .unwrap();
    let output = String::from_utf8([child.stdout, child.stderr].concat()).unwrap();
    assert_eq!(child.status.code(), Some(101), "{output}");
    output
}

#[test]
fn a_test_that_hangs_fails_with_its_threads() {
    let output = failure_of(|| {
        let transport = LocalNetwork::new().transport(2);
        let node = start_node(config(2, 3), MemoryStorage::new(), transport, ()).unwrap();
        let sleeps = |t: &biglock::ThreadActivity| {
            t.thread == "election" && matches!(t.activity, Activity::WaitsFor(_))
        };
        while !node.threads().iter().any(sleeps) {
            thread::yield_now();
        }
        let _ = panic::catch_unwind(|| panic!("an earlier failure"));
        set_limit(Duration::ZERO);
        // The manual clock never moves.
        let _ = node.wait_for_leader(Duration::from_secs(1));
    });
    let name = "watchdog: hanging::a_test_that_hangs_fails_with_its_threads did not end";
    let (_, report) = output.split_once(name).expect(&output);
    assert!(report.contains("an earlier failure"), "{output}");
    assert!(report.contains("node 2: election waits for "), "{output}");
}

#[test]
fn a_test_that_times_out_by_itself_prints_its_threads() {
    let output = failure_of(|| {
        let bench = bench(3);
        bench.until("election", |step| matches!(step, Step::Waits(_)));
        // Takes the lock, so the thread sleeps afterwards.
        let _ = bench.node.status();
        panic!("no reply");
    });
    let (_, report) = output.split_once("no reply").expect(&output);
    assert!(report.contains("node 1: election waits for "), "{output}");
}
