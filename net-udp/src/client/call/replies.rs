//! A complete reply to any request of this client. It shows the cluster of its node, then the
//! addresses of nodes, and last, if it belongs to this call, what has become of the request.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use biglock::Time;

use super::Call;
use crate::client::binding::{Origin, TaggedReply, named_leader};
use crate::client::error::LastResponse;
use crate::client::search::is_final;
use crate::codec::cluster_tag::ClusterTag;
use crate::codec::{ClientReply, Outcome, leader_query};
use crate::compat::log_targets;
use crate::fragment::Source;

impl Call<'_> {
    /// Returns the outcome if it is the final answer of this call.
    pub(super) fn on_reply(
        &mut self,
        now: Time,
        sender @ (from, address): Source,
        reply: ClientReply,
    ) -> Option<Outcome> {
        if !self.check_cluster(now, sender, &reply) {
            return None;
        }
        self.learn_addresses(now, sender, &reply.outcome);
        // A client without a cluster accepts any tag, so the comparison must ignore the tag.
        let xid = self.client.binding.tag().write(reply.xid);
        let to_query = xid == leader_query::xid(self.client.xid());
        if !to_query && xid != self.client.xid() || !self.search.accepts(from) {
            return None;
        }
        let outcome = if to_query {
            leader_query::answer(from, reply.outcome)
        } else {
            reply.outcome
        };
        if is_final(&outcome) {
            if !to_query && self.client.servers.knows(from) {
                self.destination.node = from;
            }
            return (!to_query).then_some(outcome);
        }
        self.records.on_answer(now, sender, &outcome, to_query);
        if let Some(refusal) = self.search.on_answer(now, from, &outcome, to_query) {
            self.records.on_refusal(address, refusal);
        }
        None
    }

    /// Whether a reply is from the client's cluster. It may bind the client to its cluster first.
    fn check_cluster(&mut self, now: Time, (from, source): Source, reply: &ClientReply) -> bool {
        let Some(tag) = ClusterTag::read(reply.client, reply.xid) else {
            return false;
        };
        let client = &mut *self.client;
        let is_for_call = reply.xid as u32 == client.number;
        // A node with several addresses may reply from one that the client does not know.
        let is_elsewhere = is_for_call && !client.servers.contains(source);
        let asked = self.destination.address.filter(|_| is_elsewhere);
        let tagged = TaggedReply {
            from,
            address: asked.unwrap_or(source),
            tag,
            outcome: &reply.outcome,
        };
        match client.binding.on_reply(now, &tagged, &client.servers) {
            Origin::Own => return true,
            Origin::Other => {
                if is_for_call {
                    self.on_other_cluster(now, &tagged);
                }
                return false;
            }
            Origin::First => {}
            Origin::Successor => self.leave_cluster(source),
        }
        // Further copies need the tag of the new cluster.
        self.request = self.client.encode(self.request.ask.clone());
        true
    }

    /// For the search, a node of another cluster is like a closed port.
    fn on_other_cluster(&mut self, now: Time, reply: &TaggedReply<'_>) {
        let (address, servers) = (reply.address, &mut self.client.servers);
        // A node that joins the client's cluster knows the leader before the identity.
        if reply.tag == ClusterTag::UNKNOWN
            && let Some((leader, at)) = named_leader(reply.outcome)
            && !servers.knows(leader)
        {
            servers.learn(leader, Some(at));
            self.search.set_nodes(servers.nodes());
        }
        (self.records).on_refusal(address, LastResponse::OtherCluster(address));
        self.on_closed_port(now, address);
    }

    /// Forgets the members and the session, because the cluster at `source` has replaced theirs.
    fn leave_cluster(&mut self, source: SocketAddr) {
        tracing::warn!(
            target: log_targets::CLIENT_CLUSTER,
            %source, "another cluster has replaced that of this client"
        );
        self.client.servers.set_members(&BTreeMap::new());
        (self.client.has_left_session, self.client.has_members) = (true, false);
    }

    /// Stores what a reply shows about the addresses of the nodes, and corrects the search.
    fn learn_addresses(&mut self, now: Time, (from, source): Source, outcome: &Outcome) {
        let servers = &mut self.client.servers;
        servers.on_reply(from, source);
        match outcome {
            Outcome::Members { members, .. } => {
                servers.set_members(members);
                self.client.has_members = true;
            }
            &Outcome::NotLeader {
                leader: Some((leader, address)),
            } => servers.learn(leader, address),
            _ => {}
        }
        self.search.set_nodes(servers.nodes());
        let asked = self.destination.address;
        if asked == Some(source) && from != self.search.current() {
            self.search.on_other_node(now, from);
        }
        // The node has answered at a fallback address, which has got only a query so far.
        let has_moved = from == self.search.current() && asked != servers.address(from);
        if has_moved && self.request.is_long() && self.needs_fallback() {
            self.search.send_again(now);
        }
    }
}
