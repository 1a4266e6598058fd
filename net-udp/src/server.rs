//! Processes the requests of [clients](crate::Client).
//!
//! The receiver thread proposes a request and continues. The thread that obtains the result sends
//! the reply. If a request arrives again while it is being processed, it is the *pending duplicate*
//! of lecture 2, and is dropped, because the first copy will be answered. A copy that arrives later
//! is proposed again, and the client's session shows that the command has already run.

use std::net::SocketAddr;
use std::sync::Arc;

use biglock::node::{Decided, Reply, Responder, Served, SnapshotTaken};
use biglock::raft::{Change, ChangeRefused, Payload, ProposalRefused, TransferRefused};
use biglock::{
    Inbox, NoLeader, NodeId, Outside, ProposeError, ReadError, SessionRequest, Time, TransferError,
};
use bytes::Bytes;

use super::link::{Link, with_buffer};
use super::state::TransportState;
use crate::codec::{
    self, AnyAsk, ClientReply, ClientRequest, MAX_LONG, MemberInfo, Outcome, Refused,
};

/// The maximum number of pending requests. Further ones are answered with [`Outcome::Busy`].
const MAX_PENDING: usize = 65_536;

/// Reads the state machine for a client; see [`with_reader`](crate::UdpTransport::with_reader).
pub(super) type Reader = Arc<dyn Fn(&[u8]) -> Bytes + Send + Sync>;

/// Processes client requests. The threads that send the replies share it.
pub(super) struct ClientRequests {
    pub(super) link: Arc<Link>,
    pub(super) reader: Option<Reader>,
}

/// The maximum number of changes and transfers that are noted.
const MAX_NOTED: usize = 32;

/// Session requests that are to be proposed together.
pub(super) type Batch = Vec<(SessionRequest, OpenRequest)>;

/// A request without a reply.
#[derive(Clone)]
pub(super) struct OpenRequest {
    requests: Arc<ClientRequests>,
    client: u64,
    xid: u64,
    /// The source address of the request.
    to: SocketAddr,
    /// Whether the client can receive a reply in pieces.
    long_reply: bool,
}

impl ClientRequests {
    /// Starts to process a request, without blocking.
    ///
    /// A session request is only added to `batch`. [`propose`](ClientRequests::propose) then
    /// proposes the whole batch.
    pub(super) fn handle(
        self: &Arc<ClientRequests>,
        inbox: &Inbox,
        outside: &mut Outside,
        request: ClientRequest<AnyAsk>,
        from: SocketAddr,
        long_reply: bool,
        batch: &mut Batch,
    ) {
        let ClientRequest { client, xid, ask } = request;
        let (is_new, full) = self.link.enter(outside, "begin a request", |state| {
            let full = state.pending.len() >= MAX_PENDING;
            (state.pending.insert((client, xid)), full)
        });
        if !is_new {
            return;
        }
        let open = OpenRequest {
            requests: self.clone(),
            client,
            xid,
            to: from,
            long_reply,
        };
        if full {
            return open.reply(outside, Outcome::Busy);
        }
        let started = match ask {
            AnyAsk::Session(request) => return batch.push((request, open)),
            AnyAsk::Read(question) => open.read(inbox, outside, question),
            AnyAsk::Members => open.members(inbox, outside),
            AnyAsk::Change(change) => open.change(inbox, outside, &change, false),
            AnyAsk::ForceChange(change) => open.change(inbox, outside, &change, true),
            AnyAsk::Move { id, address } => {
                let node = inbox.node();
                let begun = node.move_member(outside, id, &address, open.decided());
                begun.map_err(|why| open.change_refused(inbox, outside, why))
            }
            AnyAsk::Transfer(to) => open.transfer(inbox, outside, to, false),
            AnyAsk::ForceTransfer(to) => open.transfer(inbox, outside, to, true),
            AnyAsk::Snapshot => open.snapshot(inbox, outside),
        };
        if let Err(outcome) = started {
            let outcome = open.name_removal(inbox, outside, outcome);
            open.reply(outside, outcome);
        }
    }

    /// Proposes the batch, in one critical section unless a request is refused.
    pub(super) fn propose(&self, inbox: &Inbox, outside: &mut Outside, batch: &mut Batch) {
        let mut rest = batch.as_slice();
        while !rest.is_empty() {
            let proposals: Vec<_> = rest
                .iter()
                .map(|(request, open)| (Payload::Session(request.clone().into()), open.session()))
                .collect();
            let (accepted, proposed) = inbox.node().propose(outside, proposals);
            let Err(why) = proposed else { break };
            // A command that is too large does not affect the others. Any other reason applies to
            // all.
            let only_this = matches!(why, ProposeError::TooLarge { .. });
            let refused = if only_this {
                &rest[accepted..=accepted]
            } else {
                &rest[accepted..]
            };
            for (_, open) in refused {
                let outcome = propose_failed(&why);
                let outcome = open.name_removal(inbox, outside, outcome);
                open.reply(outside, outcome);
            }
            rest = &rest[accepted + refused.len()..];
        }
        batch.clear();
    }

    /// The address of a node for this client. A node that listens on several addresses is where the
    /// client has reached it.
    fn address(
        &self,
        state: &TransportState,
        id: NodeId,
        client: SocketAddr,
    ) -> Option<SocketAddr> {
        let local = self.link.local;
        match id == self.link.id {
            true if local.ip().is_unspecified() => {
                let own = state.reply_addresses.get(&client)?;
                Some((own.to_canonical(), local.port()).into())
            }
            true => Some(local),
            false => state.addresses.current(id),
        }
    }

    /// Adds the address of the leader, or the members with theirs.
    fn complete(&self, state: &TransportState, outcome: &mut Outcome, client: SocketAddr) {
        match outcome {
            Outcome::NotLeader {
                leader: Some((id, address)),
            } => *address = self.address(state, *id, client),
            Outcome::Members { members, .. } => {
                for (id, member) in state.addresses.members().iter() {
                    let (voter, address) = (member.voter, state.addresses.listed(id));
                    let address = address.or_else(|| self.address(state, id, client));
                    members.insert(id, MemberInfo { voter, address });
                }
            }
            _ => {}
        }
    }
}

/// Names the leader. The reply adds its address.
fn not_leader(leader: Option<NodeId>) -> Outcome {
    let leader = leader.map(|id| (id, None));
    Outcome::NotLeader { leader }
}

fn propose_failed(why: &ProposeError) -> Outcome {
    match why {
        ProposeError::NotLeader { leader } => not_leader(*leader),
        ProposeError::TooLarge { size, limit } => too_large(*size, *limit),
        // This node has stopped, but others may still run.
        ProposeError::Stopped(_) => not_leader(None),
        _ => Outcome::Busy,
    }
}

fn read_failed(why: &ReadError) -> Outcome {
    match why {
        ReadError::Busy => Outcome::Busy,
        _ => not_leader(None),
    }
}

/// The refusal of a change or transfer that can be forced.
fn risky(why: &impl ToString) -> Outcome {
    let why = why.to_string();
    Outcome::Refused(Refused::Risky { why })
}

fn too_large(size: usize, limit: usize) -> Outcome {
    let (size, limit) = (size as u64, limit as u64);
    Outcome::TooLarge { size, limit }
}

/// Each of these methods starts an operation. A clone of `self` sends the reply later. If the
/// operation cannot start, the clone is dropped, and the error is the outcome to send.
impl OpenRequest {
    /// Sends the result of a session request.
    fn session(&self) -> Responder<Decided> {
        let open = self.clone();
        Responder::call(move |outside, decided: Decided| {
            let outcome = match decided {
                Ok(Reply::Session(reply)) => Outcome::Session(reply),
                Ok(_) | Err(_) => Outcome::Undecided,
            };
            open.reply(outside, outcome);
        })
    }

    fn read(&self, inbox: &Inbox, outside: &mut Outside, question: Bytes) -> Result<(), Outcome> {
        let reader = self.requests.reader.clone();
        let reader = reader.ok_or(Outcome::Refused(Refused::NoReads))?;
        self.read_then(inbox, outside, move || Outcome::Value(reader(&question)))
    }

    fn members(&self, inbox: &Inbox, outside: &mut Outside) -> Result<(), Outcome> {
        let (leader, members) = (inbox.status(outside).leader, Default::default());
        self.read_then(inbox, outside, move || Outcome::Members { members, leader })
    }

    /// Replies with the result of `look`, once this node has applied everything that is committed
    /// now.
    fn read_then(
        &self,
        inbox: &Inbox,
        outside: &mut Outside,
        look: impl FnOnce() -> Outcome + Send + 'static,
    ) -> Result<(), Outcome> {
        let open = self.clone();
        let then = move |outside: &Outside, served: Served| {
            let outcome = match served {
                Ok(()) => look(),
                Err(why) => read_failed(&why),
            };
            open.reply(outside, outcome);
        };
        let started = inbox.node().read(outside, Responder::call(then));
        started.map_err(|why| read_failed(&why))
    }

    fn change(
        &self,
        inbox: &Inbox,
        outside: &mut Outside,
        change: &Change,
        force: bool,
    ) -> Result<(), Outcome> {
        let (node, caller) = (inbox.node(), self.decided());
        let started = if force {
            node.force_change(outside, change, caller)
        } else {
            let (asked, _) = self.first_copy(outside, node.monitor().clock().now());
            node.guarded_change(outside, change, asked, caller)
        };
        started.map_err(|why| self.change_refused(inbox, outside, why))
    }

    /// Sends the result of a change.
    fn decided(&self) -> Responder<Decided> {
        let open = self.clone();
        Responder::call(move |outside, decided: Decided| {
            let outcome = match decided {
                Ok(_) => Outcome::Changed,
                Err(_) => Outcome::Undecided,
            };
            open.reply(outside, outcome);
        })
    }

    fn change_refused(&self, inbox: &Inbox, outside: &mut Outside, why: ChangeRefused) -> Outcome {
        match why {
            ChangeRefused::Bad(why) => Outcome::Refused(Refused::Change(why)),
            ChangeRefused::CatchingUp { entries } => {
                Outcome::Refused(Refused::CatchingUp { entries })
            }
            ChangeRefused::Silent => Outcome::Refused(Refused::Silent),
            ChangeRefused::Address { why } => Outcome::Refused(Refused::Address { why }),
            why @ ChangeRefused::NoMajority { .. } => risky(&why),
            ChangeRefused::Proposal(ProposalRefused::NotLeader) => {
                not_leader(inbox.status(outside).leader)
            }
            ChangeRefused::Proposal(ProposalRefused::TooLarge { size, limit }) => {
                too_large(size, limit)
            }
            // An earlier change, the first entry of the leader's term, replies of the voters, or a
            // transfer of the leadership is pending.
            _ => Outcome::Busy,
        }
    }

    /// Starts a transfer, and replies [`Outcome::Busy`]. The client repeats the request, and finds
    /// that `to` is the leader, or starts another attempt. A forced transfer has only one: the
    /// target may be down, and each attempt stops all writes.
    fn transfer(
        &self,
        inbox: &Inbox,
        outside: &mut Outside,
        to: NodeId,
        force: bool,
    ) -> Result<(), Outcome> {
        let (node, status) = (inbox.node(), inbox.status(outside));
        let leader = status.leader;
        if leader == Some(to) {
            return Err(Outcome::Leads(to));
        }
        let leads = leader == Some(status.id);
        let begun = match force && leads {
            true if self.first_copy(outside, node.monitor().clock().now()).1 => {
                node.force_transfer(outside, to)
            }
            true if status.transferring_to.is_some() => return Err(Outcome::Busy),
            true => return Err(Outcome::Refused(Refused::NotTransferred(to))),
            false => node.begin_transfer(outside, to),
        };
        Err(match begun {
            Err(TransferError::Refused(
                why @ (TransferRefused::Silent(_) | TransferRefused::Behind { .. }),
            )) => risky(&why),
            Err(TransferError::Refused(TransferRefused::NotAVoter(id))) => {
                Outcome::Refused(Refused::NotAVoter(id))
            }
            Ok(_) | Err(TransferError::Refused(TransferRefused::Pending)) => Outcome::Busy,
            Err(_) => not_leader(leader),
        })
    }

    fn snapshot(&self, inbox: &Inbox, outside: &mut Outside) -> Result<(), Outcome> {
        let open = self.clone();
        let then = move |outside: &Outside, taken: SnapshotTaken| {
            let outcome = match taken {
                Ok(last) => Outcome::Snapshot(last),
                Err(_) => not_leader(None),
            };
            open.reply(outside, outcome);
        };
        let started = inbox.node().snapshot(outside, Responder::call(then));
        started.map_err(|_| not_leader(None))
    }

    /// When the first copy of this request was processed, and whether this is the first one.
    fn first_copy(&self, outside: &mut Outside, now: Time) -> (Time, bool) {
        self.requests
            .link
            .enter(outside, "record a change", |state| {
                let latest = &mut state.latest_changes;
                let this = (self.client, self.xid);
                if let Some((_, first)) = latest.iter().find(|(request, _)| *request == this) {
                    return (*first, false);
                }
                if latest.len() == MAX_NOTED {
                    latest.pop_front();
                }
                latest.push_back((this, now));
                (now, true)
            })
    }

    /// The outcome for a client of a node that knows no leader, because it was removed.
    fn name_removal(&self, inbox: &Inbox, outside: &mut Outside, outcome: Outcome) -> Outcome {
        // A client of release 0.1.0 cannot decode the other answer.
        if outcome == (Outcome::NotLeader { leader: None })
            && self.long_reply
            && inbox.status(outside).no_leader == Some(NoLeader::Removed)
        {
            return Outcome::Refused(Refused::Removed);
        }
        outcome
    }

    /// Sends the reply, and removes the request from the pending ones.
    fn reply(&self, outside: &Outside, mut outcome: Outcome) {
        let OpenRequest {
            requests,
            client,
            xid,
            to,
            long_reply,
        } = self;
        let outside = &mut outside.again();
        let (link, cluster) = (&*requests.link, requests.link.cluster);
        link.enter(outside, "finish a request", |state| {
            state.pending.remove(&(*client, *xid));
            requests.complete(state, &mut outcome, *to);
        });
        let mut reply = ClientReply {
            client: *client,
            xid: *xid,
            outcome,
        };
        with_buffer(link.max_datagram, |buffer| {
            let encoded = codec::encode_client_reply(buffer, cluster, link.id, &reply);
            let length = encoded.ok().map(<[u8]>::len);
            let size = reply.outcome.size();
            // A longer datagram may not arrive, and only pieces are confirmed.
            if *long_reply
                && length.is_none_or(|length| length > link.safe_datagram)
                && size <= MAX_LONG as u64
            {
                let content = Bytes::from(codec::reply_content(&reply));
                let has_room = link.enter(outside, "queue a long reply", |state| {
                    let now = state.now();
                    state.long.reply(now, *to, *xid, &content)
                });
                if has_room {
                    return;
                }
                // The client asks again.
                reply.outcome = Outcome::Busy;
            } else if length.is_none() {
                reply.outcome = Outcome::AnswerTooLarge { size };
            }
            let sent = codec::encode_client_reply(buffer, cluster, link.id, &reply)
                .map_err(std::io::Error::other)
                .and_then(|datagram| link.send(outside, datagram, *to));
            if let Err(error) = sent {
                // The target of release 0.1.0, for the filters of users.
                tracing::debug!(
                    target: "biglock_udp::transport::server",
                    node = link.id.0, %to, %error, "cannot reply to a client"
                );
            }
        });
    }
}

#[cfg(test)]
mod tests;
