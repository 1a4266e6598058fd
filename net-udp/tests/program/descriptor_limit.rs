//! Commands that run out of file descriptors name that limit, at whichever file or socket it hits.

use std::fs;

use biglock_launcher::isolated_command;

use crate::cluster::Cluster;
use crate::process::{Ended, Program};

/// Runs the program with the standard streams, and `spare` more file descriptors.
fn run_with(spare: usize, args: &[&str]) -> Ended {
    let script = format!("ulimit -n {} && exec \"$@\"", 3 + spare);
    let mut shell = isolated_command("/bin/sh");
    shell.args(["-c", &script, "sh", env!("CARGO_BIN_EXE_biglock")]);
    let mut program = Program::start(shell.args(args).env_remove("RUST_LOG"));
    program.close_stdin();
    program.ended()
}

/// Raises the limit until the command succeeds, and checks each error on the way. `reset` removes
/// what a failed attempt has left.
fn assert_names_the_limit(args: &[&str], reset: impl Fn()) {
    // The dynamic linker needs one descriptor, and exits with status 127 if it gets none.
    let attempts = (1..40).map(|spare| run_with(spare, args));
    let started = attempts.skip_while(|ended| ended.status.code() == Some(127));
    for (failures, ended) in started.enumerate() {
        if ended.status.success() {
            return assert!(failures > 0, "{args:?} never reaches the limit");
        }
        let error = ended.stderr.lines().last().unwrap_or_default();
        assert_eq!(ended.status.code(), Some(1), "{ended:?}");
        assert_eq!(error.matches("`ulimit -n`").count(), 1, "{ended:?}");
        assert_eq!(error.matches("os error").count(), 1, "{ended:?}");
        assert!(!error.contains("check th"), "{ended:?}");
        reset();
    }
    panic!("{args:?} never succeeds");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn each_command_names_the_limit() {
    let mut cluster = Cluster::start(2);
    cluster.expect(&["put", "a", "1"], "");
    let path = |name| cluster.dir.path().join(name).display().to_string();
    let [backup, new, trace, old] = ["backup", "new", "trace", "1"].map(path);
    let reset = || {
        let _ = fs::remove_dir_all(&new);
    };

    let servers = format!("--servers={}", cluster.servers(2));
    let take = ["backup", &backup, &servers, "--timeout-ms=30000"];
    assert_names_the_limit(&take, || drop(fs::remove_file(&backup)));
    assert_names_the_limit(&["restore", &backup, "--id=1", "--into", &new], reset);
    reset();
    cluster.nodes.clear();
    let recover = ["recover", "--id=1", "--data", &old, "--into", &new];
    assert_names_the_limit(&recover, reset);
    let node = [
        "node",
        "--id=1",
        "--listen=127.0.0.1:0",
        "--peers=1=127.0.0.1:1",
        "--exit-with-stdin",
        "--data",
        &new,
        "--trace",
        &trace,
    ];
    assert_names_the_limit(&node, || ());
}
