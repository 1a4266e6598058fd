//! A serde value as a state machine.

use std::any::type_name;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoding::{Command, apply, decode};
use crate::{Applied, RestoreError, StateMachine, codec};

/// A replicated state whose snapshot is its encoded value. [`Typed`] makes it a [`StateMachine`].
pub trait State: Serialize + DeserializeOwned + Send {
    /// Its commands, usually an enum.
    type Command: Command;

    /// Applies one committed command. As [`StateMachine::apply`], **it must be deterministic**.
    fn apply(&mut self, at: Applied, command: Self::Command) -> <Self::Command as Command>::Reply;
}

/// The [`StateMachine`] of a [`State`]. Pass it to [`TypedNode::start`](super::TypedNode::start).
/// Clones share the state.
///
/// Commands and reads wait while it encodes a snapshot. For a large state, implement
/// [`StateMachine`] with [`freeze`](StateMachine::freeze), and call [`apply`] there.
#[derive(Default)]
pub struct Typed<S>(Arc<Mutex<S>>);

impl<S> Typed<S> {
    /// A state machine with the state before the first command, which is the same on every node.
    pub fn new(state: S) -> Typed<S> {
        Typed(Arc::new(Mutex::new(state)))
    }

    /// Reads the state of this node. Commands wait until `read` returns. The state may lag;
    /// [`TypedNode::read`](super::TypedNode::read) is linearizable.
    pub fn read<R>(&self, read: impl FnOnce(&S) -> R) -> R {
        read(&self.state())
    }

    /// A reader that panics has changed nothing, and a command that panics stops the node.
    fn state(&self) -> MutexGuard<'_, S> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: State> StateMachine for Typed<S> {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        apply(at, command, |command| self.state().apply(at, command))
    }

    /// # Panics
    /// If the state cannot be encoded, or not decoded again. The node stops then, and keeps the log
    /// that the snapshot would have replaced.
    fn snapshot(&mut self) -> Bytes {
        let encoded = codec::try_encode(&*self.state());
        let checked = encoded.and_then(|bytes| match decode::<S>(&bytes) {
            Ok(_) => Ok(bytes),
            Err(why) => Err(why.to_string()),
        });
        let name = type_name::<S>();
        let remedy = "see the limits of the encoding in `biglock::typed`";
        let bytes = checked
            .unwrap_or_else(|why| panic!("`{name}` does not survive encoding: {why} ({remedy})"));
        bytes.into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let state = decode(snapshot).map_err(|why| {
            let (name, remedy) = (type_name::<S>(), "run the version that wrote it");
            RestoreError::new(format!("the snapshot is no `{name}`: {why} ({remedy})"))
        })?;
        *self.state() = state;
        Ok(())
    }
}

impl<S> Clone for Typed<S> {
    fn clone(&self) -> Typed<S> {
        Typed(self.0.clone())
    }
}

impl<S> fmt::Debug for Typed<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Typed").finish_non_exhaustive()
    }
}
