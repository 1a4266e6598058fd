//! Helpers for printing the results and errors of the subcommands.

use std::fmt;
use std::io::{self, BufWriter, IsTerminal, Write};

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
///
/// A terminal gets control characters as escapes, because stored text could otherwise redraw the
/// screen. A pipe or a file gets the exact bytes.
pub fn print_report(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(SHORT_REPORT, io::stdout().lock());
    if io::stdout().is_terminal() {
        let mut report = Vec::new();
        write(&mut report)?;
        out.write_all(escape_controls(&String::from_utf8_lossy(&report)).as_bytes())?;
    } else {
        write(&mut out)?;
    }
    out.flush()
}

/// Escapes control characters as JSON does, so JSON stays valid. Keeps tabs and line breaks.
fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        if c.is_control() && !matches!(c, '\n' | '\t') && !text[at..].starts_with("\r\n") {
            escaped += &format!("\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped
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

/// Exits with success as soon as the reader of standard output has closed its pipe, as `grep -q`
/// does at its first match. On other systems than Linux, only the next write notices that.
pub fn exit_with_reader() {
    #[cfg(target_os = "linux")]
    drop(std::thread::Builder::new().name("stdout".into()).spawn(|| {
        use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
        use std::os::fd::AsFd;

        let stdout = io::stdout();
        // Without any requested events, only an error or a hang-up ends the wait.
        let mut polled = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
        while poll(&mut polled, PollTimeout::NONE) == Err(nix::Error::EINTR) {}
        let closed = PollFlags::POLLERR | PollFlags::POLLHUP;
        if polled[0].revents().is_some_and(|it| it.intersects(closed)) {
            std::process::exit(0);
        }
    }));
}

/// Prints a note to standard error, because standard output is reserved for the result.
pub fn note(text: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "biglock: {text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tabs_and_line_breaks_reach_a_terminal_as_control_characters() {
        let escaped = escape_controls("é\t\r\n\n|\r\x1b\u{9b}\x7f\0");
        assert_eq!(escaped, "é\t\r\n\n|\\u000d\\u001b\\u009b\\u007f\\u0000");
    }
}
