//! A child process that does not outlive its owner.

use std::io::{self, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::JoinHandle;

use crate::children;
use crate::lines::{Lines, read_lines};
use crate::signal::{Signal, send_signal};

/// A handle to a child process. Dropping the handle [kills](Process::end) the child.
///
/// The child's standard input is a pipe, which closes if this program is killed. So a node started
/// with `--exit-with-stdin` exits even in that case.
pub struct Process {
    child: Child,
    /// The exit status, once the child is reaped. From then on, its PID may belong to another
    /// process.
    status: Option<ExitStatus>,
    reader: Option<JoinHandle<()>>,
}

impl Process {
    /// Starts a child with stdout and stderr as configured in `command`. On failure, the error
    /// message includes the program's name.
    pub fn start(command: &mut Command) -> io::Result<Process> {
        let child =
            children::spawn(command.stdin(Stdio::piped()), Signal::KILL).map_err(|why| {
                let program = command.get_program().display();
                io::Error::new(why.kind(), format!("cannot start {program}: {why}"))
            })?;
        Ok(Process {
            child,
            status: None,
            reader: None,
        })
    }

    /// Starts a child, and a thread that passes each line of the child's standard output to
    /// `on_line`. The thread drops `on_line` as soon as that output ends.
    pub fn with_reader(
        command: &mut Command,
        on_line: impl FnMut(String) + Send + 'static,
    ) -> io::Result<Process> {
        let mut process = Process::start(command.stdout(Stdio::piped()))?;
        let stdout = process.child.stdout.take().expect("a pipe");
        process.reader = Some(read_lines(stdout, on_line)?);
        Ok(process)
    }

    /// Starts a child process, and returns it together with line readers for its stdout and stderr.
    pub fn with_lines(command: &mut Command) -> io::Result<(Process, Lines, Lines)> {
        let mut process = Process::start(command.stdout(Stdio::piped()).stderr(Stdio::piped()))?;
        let stdout = Lines::of(process.child.stdout.take().expect("a pipe"))?;
        let stderr = Lines::of(process.child.stderr.take().expect("a pipe"))?;
        Ok((process, stdout, stderr))
    }

    /// The child's PID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Writes to the child's standard input. Fails if either end of the pipe is closed.
    pub fn write_stdin(&mut self, text: &str) -> io::Result<()> {
        let stdin = self.child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        stdin.write_all(text.as_bytes())
    }

    /// Closes its standard input.
    pub fn close_stdin(&mut self) {
        self.child.stdin = None;
    }

    /// Sends a signal without waiting for its effect. Fails if the child has already been reaped,
    /// or if the platform has no signals.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        match self.status {
            Some(status) => Err(io::Error::other(format!("the process has ended: {status}"))),
            None => send_signal(self.id(), signal),
        }
    }

    /// The child's exit status, or `None` if it is still running.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().expect("the process is a child")?;
        Some(self.record_end(status))
    }

    fn record_end(&mut self, status: ExitStatus) -> ExitStatus {
        if self.status.replace(status).is_none() {
            children::forget(self.id());
        }
        status
    }

    /// Closes the child's standard input, and waits until the child has exited and thus released
    /// its sockets and files. Also waits until the [reader thread](Process::with_reader) has passed
    /// on all lines.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait()?;
        self.record_end(status);
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
        Ok(status)
    }

    /// Kills the child if it runs, and [waits](Process::wait).
    pub fn end(&mut self) {
        let _ = self.child.kill();
        let _ = self.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}
