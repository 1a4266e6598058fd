//! Builds command lines for the `biglock` binary.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::Path;
use std::process::Command;

/// Returns a command for `program`, which is the binary or a shell that runs it. The command does
/// not inherit the variables with which the user may have selected a cluster of their own.
///
/// The command may run without keys. A variable allows that, because the client commands of the
/// previous release reject `--insecure`.
pub fn isolated_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_remove("BIGLOCK_SERVERS");
    command.env_remove("BIGLOCK_KEY_FILE");
    command.env("BIGLOCK_INSECURE", "1");
    command
}

/// Returns the arguments that run a node with the data directory `data`. `peers` is an
/// [`address_list`]. The caller may append more flags.
pub fn node_arguments(
    id: impl Display,
    listen: impl Display,
    peers: &str,
    data: &Path,
) -> Vec<OsString> {
    vec![
        "node".into(),
        format!("--id={id}").into(),
        format!("--listen={listen}").into(),
        format!("--peers={peers}").into(),
        "--data".into(),
        data.into(),
    ]
}

/// Formats node IDs and addresses as `ID=ADDRESS,...`, for `--peers` and `--servers`.
pub fn address_list(nodes: impl IntoIterator<Item = (impl Display, impl Display)>) -> String {
    let named = nodes.into_iter().map(|(id, at)| format!("{id}={at}"));
    Vec::from_iter(named).join(",")
}
