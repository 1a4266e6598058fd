//! Refuses a node or a client that has no keys, unless the user has allowed that.
//!
//! | key file | `--insecure` | `BIGLOCK_INSECURE=1` | client | node |
//! |---|---|---|---|---|
//! | yes | any | any | encrypts | encrypts |
//! | no | yes | any | plain text | plain text |
//! | no | no | yes | plain text | plain text on loopback, and otherwise refused |
//! | no | no | no | refused | refused |

use anyhow::ensure;

use crate::environment::{self, INSECURE, KEY_FILE};
use crate::node::settings::Settings;

/// Checks a client without keys. `insecure` is the flag, or its value in `--config`.
pub fn check_client_without_keys(insecure: bool) -> anyhow::Result<()> {
    ensure!(
        insecure || environment::is_insecure()?,
        "without keys, this command would send plain text: name the cluster's key file with \
         --key-file or {KEY_FILE} (`biglock keygen FILE` creates one for a new cluster). If the \
         cluster has no keys, pass --insecure or set {INSECURE}=1"
    );
    Ok(())
}

/// Checks that a node has keys, or may run without them.
pub fn check_node(settings: &Settings) -> anyhow::Result<()> {
    if settings.keys.is_some() || settings.insecure {
        return Ok(());
    }
    // A variable is inherited unnoticed, so it must not open a node to the network.
    let (listen, has_variable) = (settings.listen, environment::is_insecure()?);
    let remark = if has_variable {
        format!(" ({INSECURE} suffices only on loopback)")
    } else if environment::key_file().is_some() {
        format!(" (a node does not read {KEY_FILE})")
    } else {
        String::new()
    };
    ensure!(
        has_variable && listen.ip().to_canonical().is_loopback(),
        "without keys, any user who can reach {listen} could read and change the data: create a \
         key file with `biglock keygen FILE`, and give it to all nodes and clients with \
         --key-file. To run without keys, as the other nodes of a running cluster may do, pass \
         --insecure{remark}"
    );
    Ok(())
}
