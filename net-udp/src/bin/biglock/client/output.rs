//! The results and the errors of the subcommands.

use std::fmt;
use std::io::{self, Write};

use anyhow::anyhow;
use biglock_udp::ClientError;
use serde::Serialize;

/// Names the flag that overrides a refusal.
pub fn or_force(result: Result<(), ClientError>) -> anyhow::Result<()> {
    result.map_err(|why| match why {
        ClientError::Refused(refused) if refused.can_be_forced() => anyhow!("{refused} (--force)"),
        why => why.into(),
    })
}

/// Prints one line of JSON.
pub fn print_json(result: &impl Serialize) -> anyhow::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(result)?)?;
    Ok(())
}

/// Prints a note to standard error: standard output has the result alone.
pub fn note(text: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "biglock: {text}");
}
