//! The network between the peers. It adds every request and reply to the record of votes, so the
//! test needs to know neither the fields of a peer nor the wording of its log lines.

use std::any::Any;
use std::cell::Cell;
use std::sync::LazyLock;

use super::record::{self, Event, Vote};
use super::unseen;

const BYPASSED: &str = "the test cannot see a direct call of `request_vote`, so it can miss a \
    second vote.\n\
    Write `rpc(request_vote, ..)` instead.";

const UNKNOWN_REPLY: &str = "the test cannot read your replies, so it can miss a second vote.\n\
    Add their type to `is_granted` in lecture/network.rs.";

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
    static IS_BYPASSED: LazyLock<bool> = LazyLock::new(|| unseen::bypasses_rpc(&unseen::ELECTION));
    HAS_CARRIED_REQUEST.get() && !*IS_BYPASSED
}

/// If the record was too incomplete to check every property, says why, and how to fix that.
pub fn unchecked_properties() -> Option<&'static str> {
    let bypassed = (!sees_all_requests()).then_some(BYPASSED);
    bypassed.or(HAS_UNKNOWN_REPLY.get().then_some(UNKNOWN_REPLY))
}
