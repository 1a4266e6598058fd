//! Warns about misconfiguration, such as a wrong node ID, cluster number or
//! peer address in a `UdpConfig`.
//!
//! Misdirected messages cause a warning only if they keep arriving for three maximum election
//! timeouts, because containers that swap addresses briefly receive each other's messages. With
//! host names, the messages must also outlast the next DNS refresh. A resolver that returns a stale
//! address for longer than that still triggers the warning.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use biglock::{Inbox, NodeId, Outside, Status, Time};

use super::Link;
use crate::Keys;
use crate::codec::{self, NO_NODE};
use crate::peers::{Addresses, PossibleMove, Symptom, TIMEOUTS_UNTIL_WARNING, canonical, usable};

const LOG: &str = "biglock::wiring";

/// How long the node's status is cached for diagnosing dropped datagrams. Without the cache, any
/// sender could force a status read per datagram.
const INSPECTION_INTERVAL: Duration = Duration::from_millis(100);

impl Link {
    /// Warns about the configuration mistakes that can be detected at startup: a wrong node ID, or
    /// a configured peer address that this socket cannot send to.
    pub(crate) fn check_configuration(
        &self,
        outside: &Outside,
        inbox: &Inbox,
        peers: &[(NodeId, SocketAddr)],
    ) {
        let (node, local) = (self.id.0, self.local);
        inbox.check_transport_id(outside, self.id);
        if self.id == NO_NODE {
            tracing::warn!(
                target: LOG, node,
                "node ID 0 is reserved for clients, so other nodes drop this node's messages: \
                 number the nodes from 1"
            );
        }
        for &(peer, address) in peers {
            let remedy = if address.port() == 0 {
                "use the port that `local_addr` of its transport returns"
            } else if usable(vec![canonical(address)], canonical(local)).is_err() {
                "use the same IP version for both, or listen on [::]"
            } else {
                continue;
            };
            tracing::warn!(
                target: LOG, node, "{local} cannot send to {peer} at {address}: {remedy}"
            );
        }
    }

    #[cold]
    pub(super) fn warn_of_missing_address(&self, _: &Outside, member: NodeId) {
        tracing::warn!(
            target: LOG,
            node = self.id.0,
            "{member} is a member, but this node has no address for it, and has received no \
             message from it: add it to the peers (`UdpConfig::peers`, `with_peers` or `--peers`)"
        );
    }

    /// The advice is conditional, because other faults look like a move; see `peers/moved.rs`.
    #[cold]
    pub(crate) fn warn_of_possible_move(&self, _: &Outside, moved: PossibleMove) {
        let (member, address, source) = (moved.member, moved.address, moved.source);
        if moved.loses_replies {
            return tracing::warn!(
                target: LOG,
                node = self.id.0,
                "{member} leads and sends from {source}, but does not seem to get the replies that \
                 this node sends to {address}, so this node cannot catch up: restart it with the \
                 right address in its peers (`--peers` or `UdpConfig::peers`), or look for a firewall"
            );
        }
        let remedy = match moved.name {
            Some(name) => format!("make {name} resolve to its new address, or announce a new name"),
            None => "announce its new address (which a NAT may hide)".into(),
        };
        tracing::warn!(
            target: LOG,
            node = self.id.0,
            "{member} does not answer at {address}, but messages with its ID keep arriving from \
             {source}: if it has moved, {remedy} with `biglock members move` or `move_member`. \
             If the move was already announced, restart this node with the new address in its \
             peers (`--peers` or `UdpConfig::peers`). If {member} has not moved, look for a \
             firewall, an overloaded node or another process with that ID"
        );
    }
}

/// Decides how long a member's messages must keep being dropped before we warn. Some causes go away
/// by themselves: after two nodes swap addresses, for example, the sender soon finds them again.
#[derive(Default)]
pub(crate) struct Patience {
    /// Whether this node knows any peer by host name. If so, its peers probably use host names too,
    /// and need extra time to notice an address change through DNS.
    has_host_names: AtomicBool,
}

impl Patience {
    pub(crate) fn adapt_to(&self, addresses: &Addresses) {
        let has_host_names = !addresses.host_names().is_empty();
        self.has_host_names.store(has_host_names, Relaxed);
    }

    fn duration(&self, election_timeout: Duration) -> Duration {
        let timeouts = election_timeout.saturating_mul(TIMEOUTS_UNTIL_WARNING);
        if self.has_host_names.load(Relaxed) {
            // Allow for the sender's next DNS lookup. Host names are refreshed at the same interval
            // as the key file.
            timeouts.saturating_add(Keys::INTERVAL)
        } else {
            timeouts
        }
    }
}

/// Warns when a member's messages keep being dropped because of a misconfiguration. Each kind of
/// mistake is reported once.
#[derive(Default)]
pub(crate) struct DroppedMessages {
    symptoms: BTreeMap<Mistake, Symptom>,
    /// The node's status, cached until `next_inspection`.
    status: Option<Status>,
    next_inspection: Time,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mistake {
    OtherCluster,
    OwnId,
    OtherReceiver,
}

impl DroppedMessages {
    /// Inspects a datagram that the receiver has dropped.
    #[cold]
    pub(crate) fn inspect(
        &mut self,
        outside: &mut Outside,
        (link, inbox): (&Link, &Inbox),
        datagram: &[u8],
        source: SocketAddr,
    ) {
        let Some(cluster) = codec::cluster_of(datagram) else {
            return;
        };
        let Some(messages) = codec::decode_messages(datagram, cluster) else {
            return;
        };
        let (me, from, to) = (link.id, messages.from, messages.to);
        let mistake = match (cluster == link.cluster, to == me) {
            (false, true) => Mistake::OtherCluster,
            (true, false) if from == me => Mistake::OwnId,
            (true, false) => Mistake::OtherReceiver,
            _ => return,
        };
        let (symptom, now) = (self.symptoms.entry(mistake).or_default(), link.now());
        let Some(timeout) = inbox.election_timeout().filter(|_| !symptom.is_reported) else {
            return;
        };
        if now >= self.next_inspection {
            (self.status, self.next_inspection) = (None, now + INSPECTION_INTERVAL);
        }
        let status = self.status.get_or_insert_with(|| inbox.status(outside));
        // Warn only about current members. A removed node may still send messages, and peers may
        // still send to a removed node that used to have our address.
        let is_member = |id: &NodeId| status.members.contains(id) || status.learners.contains(id);
        let cannot_join = status.members.is_empty() && mistake == Mistake::OtherCluster;
        // If the transport's ID differs from the node's ID, we have already warned at startup.
        if status.id != me || !(cannot_join || [me, from, to].iter().all(is_member)) {
            return;
        }
        if !symptom.occurs(now, link.patience.duration(timeout)) {
            return;
        }
        let what = match mistake {
            Mistake::OtherCluster => format!(
                "have the cluster number {cluster}, and this node has {}: give all nodes of a \
                 cluster the same number",
                link.cluster
            ),
            Mistake::OwnId => format!(
                "carry this node's own ID: correct this node's address of {to}, or the ID of the \
                 sender's transport"
            ),
            Mistake::OtherReceiver => {
                format!("are for {to}: correct its address in the peers of {from}")
            }
        };
        tracing::warn!(
            target: LOG, node = me.0, "messages from {source} are dropped, because they {what}"
        );
    }
}
