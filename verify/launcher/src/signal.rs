//! Sends Unix signals. On other systems, calling code still compiles but gets an error at run time.

use std::io;

#[cfg(unix)]
pub use rustix::process::Signal;

/// Sends a signal to any process. For a child, use [`Process::signal`](crate::Process::signal).
#[cfg(unix)]
pub fn send_signal(process: u32, signal: Signal) -> io::Result<()> {
    use rustix::process::{Pid, kill_process};
    let id = i32::try_from(process).ok().and_then(Pid::from_raw);
    let id = id.ok_or(io::ErrorKind::InvalidInput)?;
    Ok(kill_process(id, signal)?)
}

/// A placeholder for Unix signals on platforms that have none.
#[cfg(not(unix))]
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the names are those of Unix")]
pub enum Signal {
    CONT,
    KILL,
    STOP,
    TERM,
}

/// Fails, because this system has no signals.
#[cfg(not(unix))]
pub fn send_signal(_: u32, _: Signal) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
