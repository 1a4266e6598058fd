//! Warns about a `UdpConfig` that does not fit its node, or those of the other nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use biglock::{Inbox, NodeId, Outside, Status, Time};

use super::Link;
use crate::Keys;
use crate::codec::{self, NO_NODE};
use crate::peers::{Addresses, Symptom, TIMEOUTS_UNTIL_WARNING, canonical, usable};

const LOG: &str = "biglock::wiring";

/// The status of the node is read at most this often, because any sender can cause that.
const INSPECTION_INTERVAL: Duration = Duration::from_millis(100);

impl Link {
    /// Warns about the mistakes that show without a message. `peers` are the configured ones.
    pub(crate) fn check_wiring(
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
}

/// How long the messages of a member must be dropped before a warning. After two nodes have swapped
/// their addresses, the sender finds them again by itself.
#[derive(Default)]
pub(crate) struct Patience {
    /// If this node has host names of its peers, the sender is likely to have them, too.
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
            // The longest time between two lookups, of a host name as of the key file.
            timeouts.saturating_add(Keys::INTERVAL)
        } else {
            timeouts
        }
    }
}

/// Warns once for each kind of mistake for which the messages of a member keep being dropped.
#[derive(Default)]
pub(crate) struct DroppedMessages {
    symptoms: BTreeMap<Mistake, Symptom>,
    /// The status of the node, which is used until the next inspection.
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
        // Messages of a former member, or for the former user of this address, are no mistake.
        let is_member = |id: &NodeId| status.members.contains(id) || status.learners.contains(id);
        let cannot_join = status.members.is_empty() && mistake == Mistake::OtherCluster;
        // A transport with the wrong id has had its warning.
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
