//! Helpers for printing the results and errors of the subcommands.

use std::fmt;
use std::io::{self, BufWriter, StdoutLock, Write};

use anyhow::anyhow;
use biglock_udp::ClientError;
use serde::Serialize;

/// The longest report that is written in one call, in bytes. It is the capacity of a pipe on Linux.
const SHORT_REPORT: usize = 64 << 10;

/// Appends "(--force)" to the error if that flag would override the leader's refusal.
pub fn or_force(result: Result<(), ClientError>) -> anyhow::Result<()> {
    result.map_err(|why| match why {
        ClientError::Refused(refused) if refused.can_be_forced() => anyhow!("{refused} (--force)"),
        why => why.into(),
    })
}

/// Prints what `write` produces to standard output, in one call unless it is very long. A reader
/// such as `grep -q` closes the pipe at its first match, so a second call would sometimes fail, and
/// with it a script that uses `pipefail`.
pub fn print_report(
    write: impl FnOnce(&mut BufWriter<StdoutLock<'_>>) -> io::Result<()>,
) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(SHORT_REPORT, io::stdout().lock());
    write(&mut out)?;
    out.flush()
}

/// Prints `text` and a newline as one [report](print_report).
pub fn print_line(text: impl fmt::Display) -> io::Result<()> {
    print_report(|out| writeln!(out, "{text}"))
}

/// Prints one line of JSON.
pub fn print_json(result: &impl Serialize) -> anyhow::Result<()> {
    Ok(print_report(|out| {
        serde_json::to_writer(&mut *out, result)?;
        writeln!(out)
    })?)
}

/// Prints a note to standard error, because standard output is reserved for the result.
pub fn note(text: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "biglock: {text}");
}
