//! Marks the errors of a node's start that a retry cannot cure. In doubt, an error stays unmarked,
//! because a needless retry costs less than a node that stays down.

use std::error::Error;
use std::io::{self, ErrorKind};

use anyhow::anyhow;
use biglock::{NodeId, StartError, TransportError};
use biglock_udp::KeyError;

use crate::errors::Permanent;
use crate::value_parsers::NO_INTERFACE;

pub fn permanent(error: impl Into<anyhow::Error>) -> anyhow::Error {
    Permanent(error.into()).into()
}

pub fn of_settings(error: anyhow::Error) -> anyhow::Error {
    if error.chain().any(may_pass) {
        return error;
    }
    permanent(error)
}

/// Whether this cause of invalid settings can go away by itself.
fn may_pass(cause: &(dyn Error + 'static)) -> bool {
    use ErrorKind::{IsADirectory, NotADirectory};
    if let Some(error) = cause.downcast_ref::<io::Error>() {
        // A file that is missing or forbidden may still be mounted, or get its owner and mode.
        let is_wrong_path = matches!(error.kind(), IsADirectory | NotADirectory);
        return error.raw_os_error().is_some() && !is_wrong_path;
    }
    // Another service may still have to write the key file or set its mode, or to create the
    // network interface. The TOML parser keeps only the text of an error.
    matches!(
        cause.downcast_ref(),
        Some(KeyError::Unreadable { .. } | KeyError::Empty { .. } | KeyError::Exposed { .. })
    ) || cause.to_string().contains(NO_INTERFACE)
}

/// Without an error of the system, such as a port that is in use, the settings are at fault.
pub fn of_transport(error: TransportError) -> anyhow::Error {
    match error.source() {
        Some(_) => error.into(),
        None => permanent(error),
    }
}

pub fn of_node(error: StartError, id: NodeId) -> anyhow::Error {
    match error {
        StartError::OtherMembers(_) => permanent(anyhow!(
            "{error} (`peers` lists the members; {id} always counts)"
        )),
        StartError::Config(_) | StartError::Contradicted { .. } => permanent(error),
        _ => error.into(),
    }
}
