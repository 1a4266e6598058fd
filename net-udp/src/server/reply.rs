//! Sends the reply to a request, from the thread that has obtained the result.

use std::net::SocketAddr;
use std::sync::Arc;

use biglock::node::Responder;
use biglock::{NodeId, Outside};
use bytes::Bytes;

use crate::codec::{self, ClientReply, MAX_LONG, MemberInfo, Outcome};
use crate::compat::log_targets::SERVER;
use crate::link::Link;
use crate::locked_state::TransportState;
use crate::locked_state::requests::RequestId;
use crate::socket::with_buffer;

/// A request without a reply.
#[derive(Clone)]
pub(super) struct OpenRequest {
    pub(super) link: Arc<Link>,
    pub(super) id: RequestId,
    /// The source address of the request.
    pub(super) from: SocketAddr,
    /// Whether the client can receive a reply in fragments.
    pub(super) long_reply: bool,
}

impl OpenRequest {
    /// A callback for the node, which replies with the outcome for its result.
    pub(super) fn responder<T>(
        &self,
        outcome: impl FnOnce(T) -> Outcome + Send + 'static,
    ) -> Responder<T> {
        let open = self.clone();
        Responder::call(move |outside, result| open.reply(outside, outcome(result)))
    }

    /// Sends the reply, and removes the request from the pending ones.
    pub(super) fn reply(&self, outside: &Outside, mut outcome: Outcome) {
        let (link, outside) = (&*self.link, &mut outside.again());
        link.enter(outside, "finish a request", |state| {
            state.requests.pending.remove(&self.id);
            self.add_addresses(state, &mut outcome);
        });
        let ((client, xid), to) = (self.id, self.from);
        let mut reply = ClientReply {
            client,
            xid,
            outcome,
        };
        with_buffer(link.max_datagram, |buffer| {
            let encoded = codec::encode_client_reply(buffer, link.cluster, link.id, &reply);
            let length = encoded.ok().map(<[u8]>::len);
            let size = reply.outcome.size();
            // A longer datagram may not arrive, and only fragments are acknowledged.
            let is_long = length.is_none_or(|length| length > link.safe_datagram);
            if is_long && self.long_reply && size <= MAX_LONG as u64 {
                let content = Bytes::from(codec::reply_content(&reply));
                let has_room = link.enter(outside, "queue a long reply", |state| {
                    let now = state.now();
                    state.long.reply(now, to, xid, &content)
                });
                if has_room {
                    return;
                }
                // The client asks again.
                reply.outcome = Outcome::Busy;
            } else if length.is_none() {
                reply.outcome = Outcome::AnswerTooLarge { size };
            }
            let encoded = codec::encode_client_reply(buffer, link.cluster, link.id, &reply);
            if let Err(error) = link.send_encoded(outside, encoded, to) {
                let node = link.id.0;
                tracing::debug!(target: SERVER, node, %to, %error, "cannot reply to a client");
            }
        });
    }

    /// Adds the address of the leader, or the members with theirs.
    fn add_addresses(&self, state: &TransportState, outcome: &mut Outcome) {
        match outcome {
            Outcome::NotLeader {
                leader: Some((id, address)),
            } => *address = self.address(state, *id),
            Outcome::Members { members, .. } => {
                for (id, member) in state.addresses.members().iter() {
                    let (voter, address) = (member.voter, state.addresses.listed(id));
                    let address = address.or_else(|| self.address(state, id));
                    members.insert(id, MemberInfo { voter, address });
                }
            }
            _ => {}
        }
    }

    /// The address of a node for this client. A node that listens on several addresses is where the
    /// client has reached it.
    fn address(&self, state: &TransportState, id: NodeId) -> Option<SocketAddr> {
        let local = self.link.local;
        match id == self.link.id {
            true if local.ip().is_unspecified() => {
                let own = state.reply_addresses.get(&self.from)?;
                Some((own.to_canonical(), local.port()).into())
            }
            true => Some(local),
            false => state.addresses.current(id),
        }
    }
}
