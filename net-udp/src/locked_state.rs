//! All that the threads of a transport share and change. One monitor guards it.
//!
//! The code of this folder runs **under the lock**, and so does that of the plain values in it:
//! `peers::Addresses`, `authentication::Tickets` and `fragment::FragmentSender`. The lock is never
//! held together with that of the node, or during a system call, a hash or a log message. `link`,
//! `server` and `transport` run outside it, and enter it with `Link::enter`.

pub(crate) mod backup;
pub(crate) mod long_messages;
mod long_replies;
pub(crate) mod lookups;
mod node_queue;
pub(crate) mod reply_addresses;
pub(crate) mod requests;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use biglock::lock::sync::{CHECKED, JoinHandle};
use biglock::lock::{Guarded, opaque_debug};
use biglock::raft::ProcessCheck;
use biglock::{Message, NodeId, Time};

use crate::authentication::Tickets;
use crate::compat::old_nodes::OldNodes;
use crate::peers::{Addresses, Contacts, MissingAddresses, Sending};
use crate::socket::Datagrams;
use backup::OpenBackup;
use long_messages::LongMessages;
use lookups::Lookups;
use node_queue::QueueSummary;
use reply_addresses::ReplyAddresses;
use requests::{RequestId, Requests};

/// The state of a transport.
pub struct TransportState {
    /// The handle that was started, and the threads that it has not joined.
    pub(crate) started_by: Option<Arc<()>>,
    pub(crate) threads: Vec<JoinHandle>,
    /// Closed by the stop, so that no other handle keeps the address.
    pub(crate) socket: Option<Arc<dyn Datagrams>>,
    pub(crate) stopping: bool,
    /// The section that panicked.
    pub(crate) broken: Option<&'static str>,
    pub(crate) addresses: Addresses,
    pub(crate) contacts: Contacts,
    pub(crate) missing: MissingAddresses,
    pub(crate) reply_addresses: ReplyAddresses,
    /// Tickets and numbers of authenticated datagrams.
    pub(crate) tickets: Tickets,
    pub(crate) long: LongMessages,
    pub(crate) old_nodes: OldNodes,
    pub(crate) lookups: Lookups,
    /// The latest question about a process, which replaces earlier ones, and its address.
    pub(crate) process_check: Option<(SocketAddr, ProcessCheck)>,
    pub(crate) requests: Requests,
    pub(crate) backup: Option<OpenBackup>,
}

/// Where and how to send the messages for a node.
pub(crate) struct Destination {
    pub(crate) address: SocketAddr,
    /// Another address from which a message with the number of the node came.
    pub(crate) unknown: Option<SocketAddr>,
    pub(crate) sending: Sending,
    /// Whether the node receives only whole messages.
    pub(crate) is_old: bool,
    pub(crate) queue_summary: QueueSummary,
}

/// The threads that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaiterKind {
    /// It pauses after an error of the socket.
    Receiver,
    /// It waits for large messages, their timeouts, and the time of a lookup.
    Sender,
    /// It waits for a question.
    ProcessChecks,
    /// It waits for a request for the next chunk.
    Backup,
}

impl TransportState {
    pub(crate) fn new(addresses: Addresses, tickets: Tickets, long: LongMessages) -> Self {
        TransportState {
            started_by: None,
            threads: Vec::new(),
            socket: None,
            stopping: false,
            broken: None,
            addresses,
            contacts: Contacts::default(),
            missing: MissingAddresses::default(),
            reply_addresses: ReplyAddresses::default(),
            tickets,
            long,
            old_nodes: OldNodes::default(),
            lookups: Lookups::default(),
            process_check: None,
            requests: Requests::default(),
            backup: None,
        }
    }

    /// From now on, the host names among the addresses are resolved, and no others.
    pub(crate) fn schedule_host_names(&mut self) {
        self.lookups.set_hosts(self.addresses.host_names());
        self.contacts.retain(|id| self.addresses.is_listed(id));
    }

    /// Records that some of these messages are for a node, and returns where to send them.
    pub(crate) fn destination(
        &mut self,
        now: Time,
        id: NodeId,
        messages: &[Message],
    ) -> Option<Destination> {
        let mut sending = Sending::Allowed;
        if self.addresses.is_listed(id) {
            sending = self.contacts.sending_to(now, id);
            self.resolve_if_silent(now, id);
        }
        let mine = messages.iter().filter(|message| message.to == id);
        Some(Destination {
            address: self.addresses.find(id)?,
            unknown: self.addresses.unknown_source(id),
            sending,
            is_old: self.old_nodes.contains(now, id),
            queue_summary: self.long.queue_summary(id, mine),
        })
    }

    /// Records that a message had no destination. Returns whether to warn about that now.
    pub(crate) fn lacks_address(&mut self, now: Time, id: NodeId) -> bool {
        self.missing.not_sent(now, id, &self.addresses)
    }

    /// Records a message of a node.
    pub(crate) fn received_from(&mut self, now: Time, id: NodeId, from: SocketAddr) {
        self.reply_addresses.mark_as_node(from);
        if let Some(is_expected) = self.addresses.received_from(id, from) {
            self.contacts.received_from(now, id, from, is_expected);
            if !is_expected {
                self.resolve_if_silent(now, id);
            }
        }
    }

    /// A node that is silent at its address may have another one.
    fn resolve_if_silent(&mut self, now: Time, id: NodeId) {
        if self.contacts.take_lookup(now, id) {
            let names = self.addresses.host_names_of(id);
            names.for_each(|name| self.lookups.hurry(name));
        }
    }

    /// The source address for a datagram to this destination, if the socket listens on several.
    pub(crate) fn reply_address(&self, to: SocketAddr) -> Option<IpAddr> {
        let recent = self.reply_addresses.get(to);
        recent.or_else(|| self.long.reply_address(to))
    }

    /// The requests without a reply. A model cannot send enough of them to reach their limit.
    #[doc(hidden)]
    pub fn pending_requests(&mut self) -> &mut BTreeSet<RequestId> {
        &mut self.requests.pending
    }

    /// Whether no large message is being sent, and no request waits for its reply.
    pub fn is_idle(&self) -> bool {
        self.long.is_idle() && self.requests.pending.is_empty()
    }
}

/// A stop concerns every thread. All else that a thread waits for has a time, which may have
/// passed, and the monitor wakes a thread that would sleep past it.
impl Guarded for TransportState {
    type Digest = bool;
    type Audience = WaiterKind;

    const AUDIENCES: &[WaiterKind] = &[
        WaiterKind::Receiver,
        WaiterKind::Sender,
        WaiterKind::ProcessChecks,
        WaiterKind::Backup,
    ];

    fn digest(&self) -> bool {
        self.stopping
    }

    fn alarm(&self, audience: WaiterKind) -> Option<Time> {
        match audience {
            WaiterKind::Receiver => None,
            WaiterKind::Sender => Some(self.long.alarm().min(self.lookups.due())),
            WaiterKind::ProcessChecks => self.process_check.map(|_| Time::ZERO),
            WaiterKind::Backup => self.backup.as_ref()?.is_due().then_some(Time::ZERO),
        }
    }

    fn check(&self, was_stopping: &bool) -> Result<(), String> {
        if *was_stopping && !self.stopping {
            return Err("a stopped transport stays stopped".into());
        }
        if !CHECKED || self.broken.is_some() {
            return Ok(());
        }
        Ok(self.long.check().and(self.addresses.check_limits())?)
    }

    fn give_up(&mut self, section: &'static str) {
        self.stopping = true;
        self.broken.get_or_insert(section);
    }
}

opaque_debug!(TransportState);
