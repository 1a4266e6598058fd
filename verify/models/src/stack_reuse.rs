//! Turns the reuse of loom's thread stacks on or off. The `cargo verify` binary supplies the
//! implementation, because it needs unsafe code, which this library forbids.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The binary's implementation of stack reuse.
#[derive(Debug)]
pub struct StackReuse {
    /// Whether this platform supports stack reuse.
    pub is_possible: bool,
    /// Turns stack reuse on or off.
    pub switch: fn(bool),
    /// How many stacks were reused so far.
    pub count: fn() -> u64,
}

static PROVIDED: OnceLock<StackReuse> = OnceLock::new();
static WANTED: AtomicBool = AtomicBool::new(false);

/// Registers the binary's implementation. Only the first call has an effect.
pub fn provide(reuse: StackReuse) {
    let _ = PROVIDED.set(reuse);
}

/// Switches the reuse of stacks on or off, where that is possible.
pub fn switch(on: bool) {
    WANTED.store(on, Ordering::Relaxed);
    if let Some(reuse) = PROVIDED.get() {
        (reuse.switch)(on);
    }
}

/// Whether stack reuse was requested, regardless of whether it is supported.
pub fn is_wanted() -> bool {
    WANTED.load(Ordering::Relaxed)
}

/// Whether both the binary and the platform support stack reuse.
pub fn is_possible() -> bool {
    PROVIDED.get().is_some_and(|reuse| reuse.is_possible)
}

/// How many stacks were reused so far.
pub fn count() -> u64 {
    PROVIDED.get().map_or(0, |reuse| (reuse.count)())
}
