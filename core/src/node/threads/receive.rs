//! The requests of a transport to its node.

use std::any::Any;

use super::threads::Senders;
use super::{NodeThreads, Status, Stopped};
use crate::transport::{Inbox, Receive};
use crate::{Message, Outside, ThreadActivity};

impl Receive for NodeThreads {
    fn receive(&self, outside: &mut Outside, message: Message) {
        NodeThreads::receive(self, outside, message);
    }

    fn receive_all(&self, outside: &mut Outside, messages: Vec<Message>) {
        NodeThreads::receive_all(self, outside, messages);
    }

    fn receiver_panicked(&self) {
        let thread = "receiver";
        self.stop(&mut Outside::caller(), Stopped::Panicked { thread });
    }
}

impl Inbox {
    /// The node behind this inbox, for a transport that also serves clients. Pass a callback
    /// ([`Responder`](crate::node::Responder)) with each request, so that the receiving thread does not wait
    /// for the reply.
    pub fn node(&self) -> &NodeThreads {
        let receiver: &dyn Any = self.receiver();
        receiver
            .downcast_ref()
            .expect("only a node makes an inbox, of its threads")
    }

    /// The former name of [`Inbox::node`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `Inbox::node`")]
    pub fn engine(&self) -> &NodeThreads {
        self.node()
    }

    /// As [`deliver_all`](Inbox::deliver_all), for messages whose sender is not proven. Drops those
    /// that no correct node can have sent. Returns their number, and the latest reason.
    pub fn deliver_unproven(
        &self,
        outside: &mut Outside,
        messages: impl IntoIterator<Item = Message>,
    ) -> (usize, Option<&'static str>) {
        self.node()
            .receive_from(outside, Senders::Unproven, messages)
    }

    /// The state of the node, for requests over the network.
    pub fn status(&self, outside: &mut Outside) -> Status {
        self.node().status(outside)
    }

    /// The activity of each thread of the node.
    pub fn threads(&self) -> Vec<ThreadActivity> {
        self.node().threads()
    }
}
