//! Reads a child process's output line by line.

use std::io::{self, BufRead, BufReader, Read};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, after, select, unbounded};

/// The unread lines of a pipe. A background thread drains the pipe, so the process that writes to
/// it never blocks.
pub struct Lines(Receiver<String>);

impl Lines {
    pub(crate) fn of(pipe: impl Read + Send + 'static) -> io::Result<Lines> {
        let (sender, lines) = unbounded();
        // Detach the reader thread. Joining it could hang, because a process spawned by the child
        // may keep the pipe open.
        read_lines(pipe, move |line| drop(sender.send(line)))?;
        Ok(Lines(lines))
    }

    /// Waits for the next line that contains all of `words`. Returns the skipped lines and the
    /// matching line.
    ///
    /// # Panics
    /// If the output ends or `limit` passes first.
    pub fn find(&self, words: &[&str], limit: Duration) -> (Vec<String>, String) {
        let matches = |line: &str| words.iter().all(|word| line.contains(word));
        let (late, mut before) = (after(limit), Vec::new());
        loop {
            select! {
                recv(self.0) -> line => match line {
                    Ok(line) if matches(&line) => return (before, line),
                    Ok(line) => before.push(line),
                    Err(_) => panic!("it ended without {words:?}, after {before:#?}"),
                },
                recv(late) -> _ => panic!("timeout: no line with {words:?}, after {before:#?}"),
            }
        }
    }

    /// Waits for the end of the output, and returns all unread lines.
    ///
    /// # Panics
    /// If the pipe stays open but no line arrives within `limit`.
    pub fn rest(&self, limit: Duration) -> String {
        let mut text = String::new();
        loop {
            match self.0.recv_timeout(limit) {
                Ok(line) => text += &(line + "\n"),
                Err(RecvTimeoutError::Disconnected) => return text,
                Err(RecvTimeoutError::Timeout) => panic!("timeout: it did not exit, after {text}"),
            }
        }
    }
}

/// Starts a thread that passes each line to `on_line` until the pipe is closed.
pub(crate) fn read_lines(
    pipe: impl Read + Send + 'static,
    on_line: impl FnMut(String) + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let lines = BufReader::new(pipe).lines().map_while(Result::ok);
    let thread = Builder::new().name("output".into());
    thread.spawn(move || lines.for_each(on_line))
}
