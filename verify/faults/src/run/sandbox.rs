//! Re-executes this program in new Linux namespaces. Its mounts and network changes are then
//! invisible outside, and the kernel cleans them up no matter how the program exits.

use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use anyhow::{bail, ensure};
use rustix::process::geteuid;

/// The programs that this test starts, and the packages that usually contain them.
const TOOLS: [(&str, &str); 4] = [
    ("unshare", "util-linux"),
    ("setpriv", "util-linux"),
    ("mount", "util-linux or mount"),
    ("ip", "iproute2"),
];

/// Re-executes this program in new Linux namespaces, replacing the current process. Returns only if
/// that fails.
pub fn enter() -> anyhow::Result<()> {
    let missing = TOOLS.iter().filter(|(tool, _)| !starts(tool));
    let missing: Vec<String> = missing
        .map(|(tool, package)| format!("`{tool}` (package {package})"))
        .collect();
    ensure!(
        missing.is_empty(),
        "these programs are missing: {}",
        missing.join(", ")
    );
    let is_root = geteuid().is_root();
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--net", "--propagation", "private"]);
        if !is_root {
            command.args(["--user", "--map-root-user"]);
        }
        command
    };
    let mut attempt = unshare();
    attempt.arg("true").stderr(Stdio::null());
    if !attempt.status()?.success() {
        bail!("this machine permits no namespaces for this user: run the command as root");
    }
    let program = std::env::current_exe()?;
    let arguments = std::env::args_os().skip(1);
    let failed = unshare()
        .arg("--")
        .arg(program)
        .arg("--inside")
        .args(arguments)
        .exec();
    Err(failed.into())
}

fn starts(tool: &str) -> bool {
    let mut command = Command::new(tool);
    // Only check that the tool can be started. Ignore its exit status, because `ip` rejects
    // `--version`.
    command.arg("--version");
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok()
}
