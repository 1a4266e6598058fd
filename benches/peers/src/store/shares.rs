//! Gives each node its own share of CPU time, as if it had its own machine. Each node runs in a
//! separate Unix session, because Linux's autogroup scheduling divides CPU time between sessions.
//! Otherwise, every node thread would compete with the threads of all clients.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{Result, program};

/// Wraps `command` so that it runs in a new Unix session.
///
/// Ctrl-C does not reach another session, so `--pdeathsig` makes the kernel kill the process when
/// the thread that spawned it exits. Both `setpriv` and `setsid` call `exec` without forking, so
/// the spawned child's PID is the node's PID.
pub(super) fn in_own_session(command: &Command) -> Command {
    let mut wrapped = Command::new("setpriv");
    wrapped.args(["--pdeathsig", "KILL", "setsid"]);
    wrapped.arg(command.get_program()).args(command.get_args());
    // Pass on only `PATH`, because other environment variables could change a node's settings.
    wrapped
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    wrapped
}

/// Checks that this system gives each Unix session its own CPU share. If not, the error says why.
pub(super) fn check() -> Result<()> {
    check_scheduler(|file| fs::read_to_string(file).ok())?;
    program::output(&mut in_own_session(&Command::new("true"))).map(drop)
}

/// Checks that autogroup scheduling is enabled, and that no CPU cgroup overrides it. `read` returns
/// a file's contents, or `None` if the file does not exist.
pub(super) fn check_scheduler(read: impl Fn(&Path) -> Option<String>) -> Result<()> {
    let setting = read("/proc/sys/kernel/sched_autogroup_enabled".as_ref());
    if setting.is_none_or(|text| text.trim() != "1") {
        return Err("it needs Linux with `sysctl kernel.sched_autogroup_enabled=1`".into());
    }
    let has_weight = |group: &Path| {
        read(format!("/sys/fs/cgroup{}/cpu.weight", group.display()).as_ref()).is_some()
    };
    let groups = read("/proc/self/cgroup".as_ref()).unwrap_or_default();
    let schedules = |line: &str| match Vec::from_iter(line.splitn(3, ':'))[..] {
        // In cgroup v2, a group uses the CPU controller if it has a `cpu.weight` file. Check all
        // ancestors, including `/`. The host's root group never has this file, but inside a
        // container `/` may be an ordinary group that does.
        [_, "", group] => Path::new(group).ancestors().any(has_weight),
        [_, controllers, group] => group != "/" && controllers.split(',').any(|it| it == "cpu"),
        _ => false,
    };
    if groups.lines().any(schedules) {
        return Err("the benchmark must run outside any CPU cgroup".into());
    }
    Ok(())
}
