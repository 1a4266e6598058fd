//! The network between the peers. It adds every request and reply to the record of votes, so the
//! test needs to know neither the fields of a peer nor the wording of its log lines.

use std::any::Any;
use std::cell::Cell;
use std::sync::LazyLock;

use super::record::{self, Event, Vote};
use super::unseen;

const BYPASSED: &str = "Not checked: the terms of requests. Checked only in part: one vote per \
    term, and who wins.\n\
    The test cannot see a direct call of `request_vote`. Write `rpc(request_vote, ..)` instead.";

const UNKNOWN_REPLY: &str = "Not checked: one vote per term, and the terms of requests.\n\
    Checked only in part: who wins, and that a new term clears the vote.\n\
    The test cannot read your replies. Add their type to `is_granted` in lecture/network.rs.";

thread_local! {
    static HAS_CARRIED_REQUEST: Cell<bool> = const { Cell::new(false) };
    static HAS_UNKNOWN_REPLY: Cell<bool> = const { Cell::new(false) };
}

/// Sends a vote request and returns the reply, like `Call` in the labs. The voter's handler runs in
/// the calling thread.
pub fn rpc<Peers, Reply: Any>(
    handler: impl Fn(Peers, usize, u64, usize) -> Reply + Any,
    peers: Peers,
    voter: usize,
    term: u64,
    candidate: usize,
) -> Reply {
    // A rewrite may add other handlers, such as one for heartbeats. Their replies are not votes.
    if handler.type_id() != crate::request_vote.type_id() {
        return handler(peers, voter, term, candidate);
    }
    HAS_CARRIED_REQUEST.set(true);
    let reply = handler(peers, voter, term, candidate);
    let vote = Vote {
        voter,
        term,
        candidate,
    };
    record::add(Event::Requested(vote, is_granted(&reply)));
    reply
}

/// Whether a reply grants the vote, or `None` if the reply has an unknown type.
pub fn is_granted(reply: &dyn Any) -> Option<bool> {
    if let Some(&is_granted) = reply.downcast_ref::<bool>() {
        Some(is_granted)
    } else if let Some(&(_term, is_granted)) = reply.downcast_ref::<(u64, bool)>() {
        Some(is_granted)
    } else if let Some(&(is_granted, _term)) = reply.downcast_ref::<(bool, u64)>() {
        Some(is_granted)
    } else {
        HAS_UNKNOWN_REPLY.set(true);
        None
    }
}

/// True if the election sends all its requests through `rpc`.
pub fn sees_all_requests() -> bool {
    static IS_BYPASSED: LazyLock<bool> = LazyLock::new(|| unseen::bypasses_rpc(unseen::ELECTION));
    HAS_CARRIED_REQUEST.get() && !*IS_BYPASSED
}

/// Says which properties were not checked because the record was incomplete, and how to fix that.
pub fn unchecked_properties() -> impl Iterator<Item = &'static str> {
    let bypassed = (!sees_all_requests()).then_some(BYPASSED);
    let unknown_reply = HAS_UNKNOWN_REPLY.get().then_some(UNKNOWN_REPLY);
    bypassed.into_iter().chain(unknown_reply)
}
