//! The environment variables that stand in for the flags of client commands. The commands that run
//! or create nodes never read them, so a variable for one cluster cannot misconfigure another.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{anyhow, ensure};
use biglock_udp::{ClientError, LastResponse, QueryError};

use crate::output::note;
use crate::value_parsers::{self, Server, Servers};

const SERVERS: &str = "BIGLOCK_SERVERS";
const KEY_FILE: &str = "BIGLOCK_KEY_FILE";

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

/// The default of `--key-file`.
pub fn key_file() -> Option<PathBuf> {
    variable(KEY_FILE).map(Into::into)
}

/// Names the key file's variable if it is set and no node has answered, because nodes silently drop
/// datagrams with other keys. Call this only if no flag overrides the variable.
pub fn explain_silence(error: &anyhow::Error) {
    let is_silence = error.chain().any(|cause| match cause.downcast_ref() {
        Some(ClientError::TimedOut { heard, .. }) => *heard == LastResponse::Nothing,
        _ => matches!(cause.downcast_ref(), Some(QueryError::TimedOut { .. })),
    });
    if is_silence && let Some(file) = key_file() {
        note(format_args!(
            "{KEY_FILE} selects the key file {}: unset it if this cluster has no keys, or correct \
             it if the cluster has other keys",
            file.display()
        ));
    }
}

/// Whether `--servers` or its variable is given.
pub fn has_servers(flags: &[Servers]) -> bool {
    !flags.is_empty() || variable(SERVERS).is_some()
}

/// The entries of all `--servers` flags in their order, or else those of the variable.
///
/// # Errors
/// If there are none, or the list is invalid.
pub fn servers(flags: &[Servers]) -> anyhow::Result<Vec<Server>> {
    ensure!(
        has_servers(flags),
        "--servers is missing: list the nodes of the cluster there or in {SERVERS}, \
         e.g. --servers 1=127.0.0.1:7001,2=127.0.0.1:7002"
    );
    let (source, listed) = match variable(SERVERS).filter(|_| flags.is_empty()) {
        Some(text) => (
            SERVERS,
            text.to_string_lossy().parse().map(|Servers(list)| list),
        ),
        None => (
            "--servers",
            Ok(flags.iter().flat_map(|it| it.0.clone()).collect()),
        ),
    };
    let checked = listed.and_then(|list| value_parsers::check_list(&list, None).map(|()| list));
    checked.map_err(|why| anyhow!("{source}: {why}"))
}
