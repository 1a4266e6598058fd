//! Applies the [binding](crate::client::binding) to the replies of a request, and sends its rounds.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use biglock::{NodeId, Time};

use super::{BACKGROUND_XID, PendingRequest, Requester};
use crate::client::binding::{Origin, TaggedReply, named_leader};
use crate::client::search::Search;
use crate::codec::cluster_tag::ClusterTag;
use crate::codec::{ClientReply, leader_query};

impl Requester {
    /// Asks all known addresses for the leader of the client's cluster, if a round is due.
    pub(super) fn send_round(&mut self, now: Time) {
        let Some(doubts) = self.binding.begin_round(now) else {
            return;
        };
        // It is about no request, so a leader names itself even while it is busy.
        let query = leader_query::request(self.client, self.binding.tag().write(BACKGROUND_XID));
        for (address, doubt) in doubts {
            self.request_members(Some(address), doubt.tag);
            self.send_short(doubt.leader, &query);
        }
        // These come last, because a node reports a new leader to the latest query.
        for address in self.servers.all_addresses() {
            self.send_query(Some(address));
        }
    }

    /// Whether a reply is from the client's cluster, which it may change. For the search, a node of
    /// another cluster is like a closed port.
    pub(super) fn check_cluster(
        &mut self,
        search: &mut Search,
        pending: &mut PendingRequest,
        (from, source): (NodeId, SocketAddr),
        reply: &ClientReply,
    ) -> bool {
        let Some(tag) = ClusterTag::read(reply.client, reply.xid) else {
            return false;
        };
        let (now, servers) = (self.now(), &mut self.servers);
        let is_latest = reply.xid as u32 == self.number;
        // A node with several addresses may reply from another one.
        let is_elsewhere = is_latest && !servers.contains(source);
        let address = pending.to.filter(|_| is_elsewhere).unwrap_or(source);
        let outcome = &reply.outcome;
        let tagged = TaggedReply {
            from,
            address,
            tag,
            outcome,
        };
        match self.binding.on_reply(now, &tagged, servers) {
            Origin::Own => return true,
            Origin::Other if !is_latest => return false,
            Origin::Other => {
                pending.other_cluster = Some(address);
                pending.progress.on_closed(address);
                // A node that joins the client's cluster knows the leader before the identity.
                if tag == ClusterTag::UNKNOWN
                    && let Some((leader, at)) = named_leader(outcome)
                    && servers.address(leader).is_none()
                {
                    servers.learn(leader, Some(at));
                    search.set_nodes(servers.nodes());
                }
                if let Some(id) = servers.on_closed(address) {
                    search.on_closed(now, id);
                }
                return false;
            }
            Origin::First => {}
            Origin::Successor => {
                tracing::warn!(%source, "another cluster has replaced that of this client");
                servers.set_members(&BTreeMap::new());
                self.has_left_session = true;
            }
        }
        pending.length = self.encode(pending.ask.clone(), pending.size);
        true
    }
}
