//! The results and the errors of the subcommands.

use std::fmt;
use std::io::{self, BufWriter, Write};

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
    let mut out = BufWriter::new(io::stdout().lock());
    serde_json::to_writer(&mut out, result).map_err(io::Error::from)?;
    writeln!(out)?;
    Ok(out.flush()?)
}

/// Prints a note to standard error: standard output has the result alone.
pub fn note(text: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "biglock: {text}");
}
