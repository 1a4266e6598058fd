//! A wrapper of a state machine that forgets the optional methods.

use biglock::typed::CommandCheck;
use biglock::{Applied, BoxError, Bytes, RestoreError, StateMachine};

/// Forwards only the required methods of a state machine, and perhaps `command_check`.
#[derive(Debug)]
pub struct Wrapper<M> {
    /// The wrapped state machine.
    pub inner: M,
    /// Whether it forwards `command_check`.
    pub is_checked: bool,
    /// Whether it claims to be a new on-disk state machine.
    pub is_on_disk: bool,
}

impl<M: StateMachine> StateMachine for Wrapper<M> {
    fn command_check(&self) -> Option<CommandCheck> {
        self.inner.command_check().filter(|_| self.is_checked)
    }

    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        Ok(self.is_on_disk.then(Vec::new))
    }

    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        self.inner.apply(at, command)
    }

    fn snapshot(&mut self) -> Bytes {
        self.inner.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.inner.restore(snapshot)
    }
}

/// Wraps `inner`, and forwards its `command_check` if `is_checked`.
pub fn wrap<M>(inner: M, is_checked: bool) -> Wrapper<M> {
    Wrapper {
        inner,
        is_checked,
        is_on_disk: false,
    }
}
