//! Which nodes answer. A plain value, which the transport has under its lock.
//!
//! A node that does not answer may have moved, so its host name is resolved again. Or its machine
//! is off. Linux then queues the datagrams to it for three seconds, while it waits for ARP, and
//! charges them to the send buffer of the socket. Two such queues can fill the buffer, and sending
//! to any node would block. So a silent node is throttled once half of the buffer is in use.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

/// After this many sendings without a message from a node, it may be throttled.
const MAX_UNANSWERED: u32 = 32;

/// The time between two sendings to a throttled node. They find it when it returns.
const THROTTLED: Duration = Duration::from_millis(100);

/// The silence after which a host name is resolved again. The pauses then grow with the silence.
const FIRST_LOOKUP: Duration = Duration::from_millis(100);

/// Whether to send to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sending {
    Allowed,
    /// If the socket is congested, [throttle](Contacts::throttle) the node instead.
    IfThereIsRoom,
    Throttled,
}

#[derive(Default)]
pub(crate) struct Contacts(BTreeMap<NodeId, Contact>);

#[derive(Default)]
struct Contact {
    /// The number of sendings since the latest message from the node, and the source of that one.
    unanswered: u32,
    source: Option<SocketAddr>,
    /// If the node is throttled, the time of the next sending.
    throttled_until: Option<Time>,
    /// Since when no message has confirmed the address of the node, and when to resolve it next.
    doubt: Option<(Time, Time)>,
}

impl Contacts {
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(NodeId) -> bool) {
        self.0.retain(|id, _| keep(*id));
    }

    /// Records that there are messages for a node, and returns whether to send them.
    pub(crate) fn sending_to(&mut self, now: Time, id: NodeId) -> Sending {
        let contact = self.0.entry(id).or_default();
        contact.unanswered = contact.unanswered.saturating_add(1);
        contact.doubt.get_or_insert((now, now + FIRST_LOOKUP));
        match &mut contact.throttled_until {
            Some(until) if now < *until => Sending::Throttled,
            Some(until) => {
                *until = now + THROTTLED;
                Sending::Allowed
            }
            None if contact.unanswered > MAX_UNANSWERED => Sending::IfThereIsRoom,
            None => Sending::Allowed,
        }
    }

    /// Throttles a node until its next message, unless one has just arrived.
    pub(crate) fn throttle(&mut self, now: Time, id: NodeId) {
        if let Some(contact) = self.0.get_mut(&id)
            && contact.unanswered > MAX_UNANSWERED
        {
            contact.throttled_until = Some(now + THROTTLED);
        }
    }

    /// Records a message. It `is_expected` if it comes from the address to which this node sends.
    pub(crate) fn received_from(
        &mut self,
        now: Time,
        id: NodeId,
        from: SocketAddr,
        is_expected: bool,
    ) {
        let contact = self.0.entry(id).or_default();
        (contact.unanswered, contact.throttled_until) = (0, None);
        let has_moved = contact.source.replace(from) != Some(from);
        if is_expected {
            contact.doubt = None;
        } else if has_moved {
            contact.doubt = Some((now, now));
        }
    }

    /// Whether to resolve the host names of a node now.
    pub(crate) fn take_lookup(&mut self, now: Time, id: NodeId) -> bool {
        let contact = self.0.get_mut(&id);
        match contact.and_then(|contact| contact.doubt.as_mut()) {
            Some((since, next)) if *next <= now => {
                *next = now + FIRST_LOOKUP.max(now.since(*since) / 4);
                true
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: NodeId = NodeId(2);

    fn at(host: u8) -> SocketAddr {
        ([127, 0, 0, host], 1).into()
    }

    /// The number of lookups during heartbeats in this range of milliseconds.
    fn lookups(contacts: &mut Contacts, (from, to): (u64, u64), answers: Option<u8>) -> usize {
        let is_looked_up = |&now: &Time| {
            contacts.sending_to(now, TWO);
            let is_due = contacts.take_lookup(now, TWO);
            if let Some(host) = answers {
                contacts.received_from(now, TWO, at(host), host == 2);
            }
            is_due | contacts.take_lookup(now, TWO)
        };
        let times = (from..to).step_by(30).map(Time::from_millis);
        times.filter(is_looked_up).count()
    }

    #[test]
    fn a_silent_node_is_looked_up_at_once_and_then_less_and_less_often() {
        let contacts = &mut Contacts::default();
        assert_eq!(lookups(contacts, (0, 60_000), Some(2)), 0);
        assert_eq!(lookups(contacts, (60_000, 60_150), None), 1);
        assert!(lookups(contacts, (60_150, 120_000), None) < 30);
        // It returns at another address, as it always seems to behind a NAT.
        assert_eq!(lookups(contacts, (120_000, 120_001), Some(3)), 1);
        assert!(lookups(contacts, (120_030, 180_000), Some(3)) < 30);
    }
}
