//! The inbox: where a transport delivers arriving messages.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use crate::Outside;
use crate::raft::Message;

/// Receives the messages that arrive at a [`Transport`](crate::Transport). Cheap to clone, so each
/// receiving thread can have its own.
#[derive(Clone)]
pub struct Inbox {
    receiver: Arc<dyn Receive>,
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").finish_non_exhaustive()
    }
}

/// The receiving side of a node. With this trait the transport does not depend on the node, which
/// depends on the transport.
#[doc(hidden)]
pub trait Receive: Any + Send + Sync {
    /// Handles one message.
    fn receive(&self, outside: &mut Outside, message: Message);

    /// Handles several messages that arrived together.
    fn receive_all(&self, outside: &mut Outside, messages: Vec<Message>);

    /// Stops the node, because one of its receiving threads panicked.
    fn receiver_panicked(&self);

    /// If this receiver only records messages: an idle node for the other calls of a transport.
    fn stand_in(&self) -> Option<&dyn Any> {
        None
    }
}

impl Drop for Inbox {
    /// A receiving thread that panics drops its inbox. Without this the node would receive nothing
    /// and still seem to run.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.receiver.receiver_panicked();
        }
    }
}

impl Inbox {
    /// An inbox of this node. Models create one without a start.
    #[doc(hidden)]
    pub fn new(receiver: Arc<dyn Receive>) -> Inbox {
        Inbox { receiver }
    }

    /// The node behind this inbox.
    pub(crate) fn receiver(&self) -> &dyn Receive {
        &*self.receiver
    }

    /// Delivers one message. The calling thread does all resulting work of the node: it runs the
    /// handler with the lock held, then writes and sends without it, and returns when the answer is
    /// sent. Does nothing after the node has stopped.
    pub fn deliver(&self, outside: &mut Outside, message: Message) {
        self.receiver.receive(outside, message);
    }

    /// Delivers several messages that arrived together. Appends among them share one write and one
    /// answer. Keep their number small: no other thread gets the lock meanwhile.
    pub fn deliver_all(&self, outside: &mut Outside, messages: Vec<Message>) {
        self.receiver.receive_all(outside, messages);
    }
}
