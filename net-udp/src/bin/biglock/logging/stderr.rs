//! Prints messages to standard error. After [`start`], which a node calls, each line has a time and
//! a level, and is queued so that printing never blocks.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Arguments;
use std::io::{self, Write};
use std::sync::OnceLock;
use std::{panic, thread};

use anyhow::Context;
use tracing::Level;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use super::line_queue::LineQueue;

static QUEUE: OnceLock<LineQueue> = OnceLock::new();

/// Starts a background thread that writes all further messages, including panic messages.
pub fn start() -> anyhow::Result<()> {
    let report = |count| {
        let text = format!("{count} lines were dropped, because this output was not read");
        as_log(Level::WARN, &text)
    };
    let queue = LineQueue::start("stderr", io::stderr(), report);
    let queue = queue.context("cannot start a thread for standard error")?;
    QUEUE.get_or_init(|| queue);
    panic::set_hook(Box::new(|panic| {
        let (thread, backtrace) = (thread::current(), Backtrace::capture());
        let mut text = format!(
            "thread '{}' {panic}\n",
            thread.name().unwrap_or("<unnamed>")
        );
        if backtrace.status() == BacktraceStatus::Captured {
            text += &backtrace.to_string();
        }
        // Wait for the message to be written, because the process may exit right after a panic.
        print_last(&text);
    }));
    Ok(())
}

/// Starts each line of `text` with the time and `level`, as tracing's own formatter does.
fn as_log(level: Level, text: &str) -> String {
    let mut time = String::new();
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    let line = |line| format!("{time} {level:>5} {line}\n");
    text.lines().map(line).collect()
}

/// Prints one message to standard error.
pub fn print_stderr(level: Level, text: Arguments<'_>) {
    let text = match QUEUE.get() {
        Some(_) => as_log(level, &text.to_string()),
        None => format!("{text}\n"),
    };
    let _ = Stderr.write(text.as_bytes());
}

/// Prints a final error, which may be empty, and waits briefly for the queue to drain. Unlike
/// `eprint!`, this does not panic if standard error is closed.
pub fn print_last(text: &str) {
    match QUEUE.get() {
        Some(queue) => queue.finish(as_log(Level::ERROR, text)),
        None => drop(io::stderr().write_all(text.as_bytes())),
    }
}

/// A writer to standard error for the logger. Each `write` must be a whole line, because it is
/// queued or dropped as a unit.
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match QUEUE.get() {
            Some(queue) => queue.push(line),
            None => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
