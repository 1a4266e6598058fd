//! Handles a complete reply, which may belong to the current request or an earlier one. The client
//! first checks the sender's cluster. It learns node addresses from every reply of its own cluster,
//! but acts on the outcome only if the reply belongs to the current request.

use std::net::SocketAddr;

use biglock::{NodeId, Time};

use super::Exchange;
use crate::client::cluster::binding::{Origin, named_leader};
use crate::client::error::LastResponse;
use crate::client::exchange::search::is_final;
use crate::codec::cluster_tag::ClusterTag;
use crate::codec::{ClientReply, Outcome, leader_query};
use crate::fragment::Source;

impl Exchange<'_> {
    /// Handles a complete reply. Returns its outcome if it is the final reply to this request.
    pub(super) fn on_reply(
        &mut self,
        now: Time,
        sender @ (from, address): Source,
        reply: ClientReply,
    ) -> Option<Outcome> {
        let tag = ClusterTag::read(reply.client, reply.xid)?;
        let asked = self.asked_address(address);
        self.strays.on_heard(asked);
        let reply = self.poll_reply(now, (sender, tag), reply)?;
        if !self.is_choosing() && !self.check_cluster(now, (address, tag), &reply) {
            return None;
        }
        self.learn_addresses(now, sender, &reply.outcome);
        // Overwrite the cluster tag in the reply's request ID with the client's own before
        // comparing IDs. The tags can differ while the client is not yet bound to a cluster.
        let xid = self.client.binding.tag().write(reply.xid);
        let to_query = xid == leader_query::xid(self.client.xid());
        if !to_query && xid != self.client.xid() || !self.search.accepts(from) {
            return None;
        }
        let outcome = reply.outcome;
        if !to_query {
            self.strays.on_answer((from, asked), &outcome);
            self.records.on_reply(asked, &outcome);
        }
        if let Some(transfer) = &mut self.transfer
            && let Some(end) = transfer.on_reply((from, asked), &outcome, to_query)
        {
            return Some(end);
        }
        if !to_query {
            self.update_recipients(from, &outcome);
        }
        let ends_as_busy = self.limits.ends_if_busy && outcome == Outcome::Busy && !to_query;
        if is_final(&outcome) || ends_as_busy {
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

    /// A `NotLeader` accounts for only one attempt, because its sender may lead at the next one.
    fn update_recipients(&mut self, from: NodeId, outcome: &Outcome) {
        let recipients = &mut self.client.recipients;
        let position = recipients.iter().position(|node| *node == from);
        match (outcome, position) {
            (Outcome::NotLeader { .. }, Some(position)) => drop(recipients.swap_remove(position)),
            (Outcome::NotLeader { .. }, None) | (_, Some(_)) => {}
            (_, None) => recipients.push(from),
        }
    }

    /// A multihomed node may reply from an address that the client does not know. This attributes
    /// such a reply to the address that the request was sent to.
    fn asked_address(&self, source: SocketAddr) -> SocketAddr {
        let is_elsewhere = |_: &_| !self.client.servers.contains(source);
        (self.destination.address.filter(is_elsewhere)).unwrap_or(source)
    }

    /// Whether a reply is from the client's cluster. As a side effect, the reply may make the
    /// client bind to the sender's cluster, in which case the result is true.
    fn check_cluster(
        &mut self,
        now: Time,
        (source, tag): (SocketAddr, ClusterTag),
        reply: &ClientReply,
    ) -> bool {
        let origin = self.client.binding.on_reply(tag, &reply.outcome);
        match origin {
            // Encode the request again, so that retries carry the cluster's tag.
            Origin::First => self.request = self.client.encode(self.request.ask.clone()),
            Origin::Other if reply.xid as u32 == self.client.number => {
                self.on_other_cluster(now, (self.asked_address(source), tag), &reply.outcome);
            }
            _ => {}
        }
        origin != Origin::Other
    }

    /// Handles a reply from another cluster's node. The retry policy treats it like a closed port.
    fn on_other_cluster(
        &mut self,
        now: Time,
        (address, tag): (SocketAddr, ClusterTag),
        outcome: &Outcome,
    ) {
        let servers = &mut self.client.servers;
        // A node without a cluster identity may be joining the client's cluster, and already know
        // its leader. So remember the leader that it names.
        if tag == ClusterTag::UNKNOWN
            && let Some((leader, at)) = named_leader(outcome)
            && !servers.knows(leader)
        {
            servers.learn(leader, Some(at));
            self.search.set_nodes(servers.nodes());
        }
        (self.records).on_refusal(address, LastResponse::OtherCluster(address));
        self.on_closed_port(now, address);
    }

    /// Learns node addresses from a reply, and passes the changes on to the retry policy.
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
        // If a large request went to an address that never replied, `send_to_fallback` tries
        // another address, but only with a small query. Once the same node answers from that second
        // address, send the full request there. The same goes for `identify_addresses`.
        let has_moved = from == self.search.current() && asked != servers.address(from);
        let was_missing = self.search.target().only().is_some() && self.misses_node();
        if has_moved && (was_missing || self.request.is_long() && self.needs_fallback()) {
            self.search.send_again(now);
        }
    }
}
