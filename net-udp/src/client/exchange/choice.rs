//! Runs a new client's [poll of its servers](super::cluster_poll) during its first request.
//!
//! So that a healthy cluster answers no later, a harmless request leaves together with the poll,
//! and only its reply waits for the result. Any other request is sent after the result.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use biglock::Time;

use super::{End, Exchange};
use crate::client::exchange::cluster_poll::ClusterPoll;
use crate::client::exchange::search::{Step, is_final};
use crate::client::exchange::state::{ClientState, Request, answers_poll};
use crate::codec::ClientReply;
use crate::codec::cluster_tag::ClusterTag;
use crate::fragment::Source;

pub(super) struct Choice {
    poll: ClusterPoll,
    /// The final reply of each cluster that has sent one.
    held: BTreeMap<ClusterTag, (Source, ClientReply)>,
    /// Whether an attempt was due, but has not been sent.
    has_deferred: bool,
}

impl Choice {
    /// Returns `None` if the client has its cluster, or has only one server.
    pub(super) fn begin(now: Time, until: Time, client: &ClientState) -> Option<Choice> {
        (!client.binding.is_settled() && client.servers.configured_count() > 1).then(|| Choice {
            poll: ClusterPoll::new(now, until),
            held: BTreeMap::new(),
            has_deferred: false,
        })
    }

    pub(super) fn due(&self) -> Time {
        self.poll.due()
    }

    pub(super) fn has_answer(&self) -> bool {
        self.poll.has_answer()
    }

    pub(super) fn on_closed(&mut self, address: SocketAddr) {
        self.poll.on_closed(address);
    }

    /// Whether these steps must not be taken yet. The request is then sent after the choice.
    pub(super) fn defers(&mut self, request: &Request, steps: &[Step]) -> bool {
        let defers = !request.is_harmless() || !self.held.is_empty();
        self.has_deferred |= defers && !steps.is_empty();
        defers
    }
}

impl Exchange<'_> {
    /// Counts a reply as a vote, if a poll is running. Returns the reply unless the poll has
    /// consumed it, or holds it back.
    pub(super) fn poll_reply(
        &mut self,
        now: Time,
        (sender, tag): (Source, ClusterTag),
        reply: ClientReply,
    ) -> Option<ClientReply> {
        if let Some(choice) = &mut self.choice {
            // A multihomed server may reply from an address that the client does not know. A node
            // that the client has only been redirected to has no vote.
            let (servers, source) = (&self.client.servers, sender.1);
            if servers.is_configured(source) || !servers.contains(source) {
                choice.poll.on_answer(now, sender, tag);
            }
            if reply.xid as u32 != self.client.number {
                return None;
            }
            if is_final(&reply.outcome) {
                choice.held.insert(tag, (sender, reply));
                return None;
            }
        }
        (!answers_poll(reply.xid)).then_some(reply)
    }

    /// Asks the silent servers, if a round of the poll is due. A server that has just got the
    /// request is left out, because its reply counts too.
    pub(super) fn send_poll(&mut self, now: Time) {
        let Some(choice) = &mut self.choice else {
            return;
        };
        let (servers, retries) = (&self.client.servers, self.request.is_harmless());
        for address in choice.poll.take_round(now, servers, retries) {
            if self.records.sent_at(address) != Some(now) {
                self.client.ask_for_tag(address);
            }
        }
    }

    /// Applies the result of the poll, if there is one. Returns `Some` if that ends the request.
    pub(super) fn choose_cluster(&mut self, now: Time) -> Option<End> {
        let (poll, servers) = (&self.choice.as_ref()?.poll, &self.client.servers);
        let chosen = poll.result(now, servers)?;
        let Choice {
            held, has_deferred, ..
        } = self.choice.take()?;
        match chosen {
            Ok(tag) => self.client.binding.choose(tag),
            Err(why) => return Some(End::NoCluster(why)),
        }
        self.request = self.client.encode(self.request.ask.clone());
        if has_deferred {
            self.search.send_again(now);
        }
        self.identify_addresses();
        let mut replies = held.into_values();
        let outcome = replies.find_map(|(sender, reply)| self.on_reply(now, sender, reply));
        outcome.map(End::Answered)
    }
}
