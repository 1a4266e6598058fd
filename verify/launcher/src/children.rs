//! A global list of child processes, so that the program can kill them all when it exits without
//! running destructors.

use std::collections::BTreeMap;
use std::io;
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::signal::{Signal, send_signal};

/// The PID of each child, and the signal to terminate it with.
static CHILDREN: Mutex<BTreeMap<u32, Signal>> = Mutex::new(BTreeMap::new());

fn children() -> MutexGuard<'static, BTreeMap<u32, Signal>> {
    CHILDREN.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn spawn(command: &mut Command, end: Signal) -> io::Result<Child> {
    let mut children = children();
    let child = command.spawn()?;
    children.insert(child.id(), end);
    Ok(child)
}

/// Removes a child from the list. Call this once the child is reaped, because its PID may be
/// reused.
pub(crate) fn forget(child: u32) {
    children().remove(&child);
}

/// Like [`Command::output`], but registers the child with [`end_children`]. The child gets SIGTERM
/// rather than SIGKILL, so that it can stop its own children.
pub fn output(command: &mut Command) -> io::Result<Output> {
    command.stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = spawn(command, Signal::TERM)?;
    let (id, output) = (child.id(), child.wait_with_output());
    forget(id);
    output
}

/// Signals all children to terminate, including paused ones, and then calls `exit`. The list stays
/// locked throughout, so no new child can start in between.
pub fn end_children(exit: impl FnOnce()) {
    let children = children();
    for (&child, &signal) in children.iter() {
        let _ = send_signal(child, signal);
    }
    exit();
}
