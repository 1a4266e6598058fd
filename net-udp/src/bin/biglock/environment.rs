//! The environment variables that stand in for flags. The commands that run or create nodes take
//! neither servers nor keys from them, so a variable for one cluster cannot misconfigure another.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, ensure};
use biglock_udp::internals::may_be_key;
use biglock_udp::{ClientError, Keys, LastResponse, QueryError};

use crate::output::note;
use crate::value_parsers::{self, Server, Servers};

const SERVERS: &str = "BIGLOCK_SERVERS";
pub const KEY_FILE: &str = "BIGLOCK_KEY_FILE";
pub const INSECURE: &str = "BIGLOCK_INSECURE";

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

/// The error for a variable with an unusable value. It points out the characters that a file of
/// variables tends to leave in a value, because they are easy to overlook.
fn invalid(name: &str, value: &str, why: &str) -> anyhow::Error {
    let is_at_an_end = |is_stray: fn(char) -> bool| value.trim_matches(is_stray) != value;
    let stray = if value.contains('\r') {
        "a carriage return, as in a file with Windows line endings: remove it"
    } else if is_at_an_end(char::is_whitespace) {
        "a space or a line break at one end: remove it"
    } else if is_at_an_end(|c| "\"'`“”‘’".contains(c)) {
        "quotes, which count as part of it: remove them"
    } else {
        return anyhow!("{name}: {}", escaped(why));
    };
    anyhow!("{name}: {}. The value has {stray}", escaped(why))
}

/// Makes the control characters in `text` visible.
fn escaped(text: &str) -> String {
    let escape = |c: char| match c {
        c if c.is_control() => c.escape_debug().to_string(),
        c => c.to_string(),
    };
    text.chars().map(escape).collect()
}

/// Stands in for an error that would quote a value, if that value may be a key.
const HIDDEN: &str = "the value is invalid, and is not shown because it looks like a key";

/// Whether the variable allows running without keys.
///
/// # Errors
/// If it is neither 0 nor 1.
pub fn is_insecure() -> anyhow::Result<bool> {
    let value = variable(INSECURE).unwrap_or_default();
    match &*value.to_string_lossy() {
        "" | "0" => Ok(false),
        "1" => Ok(true),
        text if may_be_key(Path::new(text)) => Err(invalid(INSECURE, text, HIDDEN)),
        text => {
            let why =
                format!("{text:?} is not valid: set it to 1 to run without keys, or unset it");
            Err(invalid(INSECURE, text, &why))
        }
    }
}

/// Reads the key file that the variable names, if it is set.
pub fn keys() -> anyhow::Result<Option<Keys>> {
    let read = |file: PathBuf| {
        Keys::read(&file)
            .map_err(|why| invalid(KEY_FILE, &file.to_string_lossy(), &why.to_string()))
    };
    key_file().map(read).transpose()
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
            "{KEY_FILE} selects the key file {}: correct it if this cluster has other keys. If \
             the cluster has none, unset it and pass --insecure",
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
    let check = |list: Vec<Server>| value_parsers::check_list(&list, None).map(|()| list);
    let Some(value) = variable(SERVERS).filter(|_| flags.is_empty()) else {
        let list = flags.iter().flat_map(|it| it.0.clone()).collect();
        return check(list).map_err(|why| anyhow!("--servers: {why}"));
    };
    let value = value.to_string_lossy();
    let listed = value.parse().and_then(|Servers(list)| check(list));
    // Every address has a colon before its port.
    let is_key = || !value.contains(':') && may_be_key(Path::new(&*value));
    listed.map_err(|why| invalid(SERVERS, value.trim(), if is_key() { HIDDEN } else { &why }))
}
