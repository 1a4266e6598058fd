//! A network between the nodes of one process.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe, catch_unwind};
use std::sync::Arc;

use super::{Inbox, Transport, TransportError};
use crate::lock::opaque_debug;
use crate::lock::sync::{Condvar, JoinHandle, Mutex, spawn};
use crate::node::misconfiguration;
use crate::{Message, NodeId, Outside};

/// An in-process network for examples, tests and benchmarks. It loses no messages, except those of
/// a node that is [cut](LocalNetwork::cut) off.
#[derive(Clone)]
pub struct LocalNetwork {
    wires: Arc<Mutex<Wires>>,
    direct: bool,
}

#[derive(Default)]
struct Wires {
    ends: BTreeMap<NodeId, Arc<Mailbox>>,
    cut: BTreeSet<NodeId>,
    /// The number of transports that were started.
    starts: usize,
    has_warned: bool,
}

impl Default for LocalNetwork {
    fn default() -> LocalNetwork {
        LocalNetwork {
            wires: Arc::new(Mutex::new(Wires::default())),
            direct: false,
        }
    }
}

// These types are unwind-safe because no code that can panic runs under their locks.
impl UnwindSafe for LocalNetwork {}
impl RefUnwindSafe for LocalNetwork {}
impl UnwindSafe for LocalTransport {}
impl RefUnwindSafe for LocalTransport {}

impl LocalNetwork {
    /// Creates an empty network in which each node gets its own receiving thread.
    pub fn new() -> LocalNetwork {
        LocalNetwork::default()
    }

    /// Creates an empty network without receiving threads: the sending thread runs the receiver's
    /// handler, as in a local procedure call. That is faster if waking a thread costs more than
    /// handling a message. In return, a proposing thread waits for the work of the other nodes.
    pub fn direct() -> LocalNetwork {
        LocalNetwork {
            direct: true,
            ..LocalNetwork::default()
        }
    }

    /// The transport of one node. A second transport with the same ID replaces the first: later
    /// messages go to the new one.
    pub fn transport(&self, id: u64) -> LocalTransport {
        LocalTransport {
            id: NodeId(id),
            network: self.clone(),
            receiver: Mutex::new(None),
        }
    }

    /// Disconnects a node: all its messages, in both directions, are lost until
    /// [`mend`](LocalNetwork::mend).
    pub fn cut(&self, id: u64) {
        self.wires.lock().cut.insert(NodeId(id));
    }

    /// Reconnects a node.
    pub fn mend(&self, id: u64) {
        self.wires.lock().cut.remove(&NodeId(id));
    }
}

opaque_debug!(LocalNetwork);

impl fmt::Debug for LocalTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id;
        f.debug_struct("LocalTransport")
            .field("id", &id)
            .finish_non_exhaustive()
    }
}

/// The connection of one node to a [`LocalNetwork`].
pub struct LocalTransport {
    id: NodeId,
    network: LocalNetwork,
    receiver: Mutex<Option<Receiving>>,
}

struct Receiving {
    mailbox: Arc<Mailbox>,
    thread: Option<JoinHandle>,
}

/// One node's queue of incoming messages. Only the thread that holds the node's `Inbox` delivers
/// them, which keeps them in order.
struct Mailbox {
    mail: Mutex<Mail>,
    changed: Condvar,
}

#[derive(Default)]
struct Mail {
    waiting: VecDeque<Message>,
    /// In a `LocalNetwork::direct` network, the node's inbox is kept here until a sender takes it
    /// to deliver messages. In other networks, this is always `None`.
    inbox: Option<Inbox>,
    closed: bool,
}

impl Mailbox {
    fn put(&self, message: Message) {
        let mut mail = self.mail.lock();
        if !mail.closed {
            mail.waiting.push_back(message);
            self.changed.notify_all();
        }
    }

    /// Waits for the next message. Returns `None` if the mailbox is closed.
    fn next(&self, _: &Outside) -> Option<Message> {
        let mut mail = self.mail.lock();
        while mail.waiting.is_empty() && !mail.closed {
            self.changed.wait_soon(&mut mail, None);
        }
        mail.waiting.pop_front()
    }

    /// The loop of the receiving thread.
    fn receive(&self, inbox: Inbox) {
        self.close_on_panic(move || {
            let mut outside = Outside::claim("receiver");
            while let Some(message) = self.next(&outside) {
                deliver(&inbox, &mut outside, message);
            }
        });
    }

    /// Delivers the queued messages on the calling thread, or returns at once if a delivery to this
    /// node is already in progress. Senders therefore never wait for each other, and replies can
    /// nest at most one call deep per node.
    fn deliver_queued(&self, outside: &Outside) {
        let Some(inbox) = self.mail.lock().inbox.take() else {
            return;
        };
        self.close_on_panic(move || {
            let mut outside = outside.again();
            loop {
                let mut mail = self.mail.lock();
                let Some(message) = mail.waiting.pop_front() else {
                    if !mail.closed {
                        mail.inbox = Some(inbox);
                    }
                    return;
                };
                drop(mail);
                deliver(&inbox, &mut outside, message);
            }
        });
    }

    /// Runs `handle`, and closes the mailbox if it panics. Unwinding drops the inbox, which stops
    /// the receiving node. The panic does not propagate to the sender.
    fn close_on_panic(&self, handle: impl FnOnce()) {
        if catch_unwind(AssertUnwindSafe(handle)).is_err() {
            self.close();
        }
    }

    fn close(&self) {
        let mut mail = self.mail.lock();
        mail.closed = true;
        let inbox = mail.inbox.take();
        mail.waiting.clear();
        self.changed.notify_all();
        drop(mail);
        drop(inbox);
    }
}

fn deliver(inbox: &Inbox, outside: &mut Outside, message: Message) {
    tracing::trace!(node = message.to.0, from = message.from.0, %message, "received");
    inbox.deliver(outside, message);
}

impl Transport for LocalTransport {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        inbox.check_transport_id(&Outside::caller(), self.id);
        let direct = self.network.direct;
        let mail = Mail {
            inbox: direct.then(|| inbox.clone()),
            ..Mail::default()
        };
        let mailbox = Arc::new(Mailbox {
            mail: Mutex::new(mail),
            changed: Condvar::new(),
        });
        let own = mailbox.clone();
        let thread = (!direct)
            .then(|| spawn("receiver", move || own.receive(inbox)))
            .transpose()
            .map_err(|e| TransportError::new("the system cannot create a thread", Some(e)))?;
        // The replaced mailbox may hold the last reference to a node, so drop it outside the lock.
        let _replaced = {
            let mut wires = self.network.wires.lock();
            wires.starts += 1;
            wires.ends.insert(self.id, mailbox.clone())
        };
        *self.receiver.lock() = Some(Receiving { mailbox, thread });
        Ok(())
    }

    fn send(&self, outside: &Outside, messages: &[Message]) {
        for message in messages {
            tracing::trace!(node = self.id.0, %message, "sending");
        }
        let mut mailboxes: Vec<Arc<Mailbox>> = Vec::new();
        let mut wires = self.network.wires.lock();
        // Warn once if this node can never have a peer: no other transport was started on this
        // network, and no other handle exists from which to start one.
        let stays_alone = wires.starts == 1 && Arc::strong_count(&self.network.wires) == 1;
        let warns = stays_alone && !std::mem::replace(&mut wires.has_warned, true);
        for message in messages {
            let cut = wires.cut.contains(&self.id) || wires.cut.contains(&message.to);
            if let Some(mailbox) = wires.ends.get(&message.to).filter(|_| !cut) {
                mailbox.put(message.clone());
                if self.network.direct && !mailboxes.iter().any(|other| Arc::ptr_eq(other, mailbox))
                {
                    mailboxes.push(mailbox.clone());
                }
            }
        }
        drop(wires);
        if warns {
            tracing::warn!(
                target: misconfiguration::LOG_TARGET,
                node = self.id.0,
                "this node has peers, but is alone on its `LocalNetwork`: create the transports \
                 of all nodes from one network"
            );
        }
        for mailbox in mailboxes {
            mailbox.deliver_queued(outside);
        }
    }

    fn max_payload(&self) -> usize {
        1 << 20
    }

    fn stop(&self, _: &Outside) {
        let Some(Receiving { mailbox, thread }) = self.receiver.lock().take() else {
            return;
        };
        let mut wires = self.network.wires.lock();
        // Do not remove the connection of a node that replaced this one.
        let own = |end: &Arc<Mailbox>| Arc::ptr_eq(end, &mailbox);
        if wires.ends.get(&self.id).is_some_and(own) {
            wires.ends.remove(&self.id);
        }
        drop(wires);
        mailbox.close();
        if let Some(thread) = thread
            && !thread.is_current()
        {
            thread.join();
        }
    }
}
