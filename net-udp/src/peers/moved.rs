//! Decides when to warn that a member may have moved to another address without `members move`. It
//! does no I/O, and runs under the transport's lock.
//!
//! An unknown source address alone means nothing, because NAT changes the source of a healthy peer
//! too. The difference is that a healthy peer answers. So we warn only if requests keep going in
//! both directions, the member's requests all come from unknown addresses, and it answers none of
//! ours. That must last for three maximum election timeouts plus ten seconds (the *delay*). The ten
//! seconds allow for a DNS refresh, and for slow answers if the election timeouts are short.
//!
//! We never send to the source address instead, because it may be forged or belong to another
//! cluster. Some situations look exactly like a move (marked *ambiguous*), so the warning says "if
//! it has moved" and lists the other causes. It does not offer the source as the address to
//! announce, because behind a NAT the member may not be reachable there.
//!
//! A node that missed the announcement of a move sees the same as if there had been none. It cannot
//! get that log entry from the moved member, because its replies go to the old address. So the
//! warning also advises a restart with the new address. A follower sends no requests, so it has
//! [its own check](super::unheard).
//!
//! Each row has a test in `transport/receiver/tests/moved_members.rs`, in the same order.
//!
//! | situation | what this node sees | warns |
//! |---|---|---|
//! | the member returns with another IP address or port | unknown source, no answers | once |
//! | it answers again, and later moves again | the same, after an answer | once more |
//! | it is down, or is a learner that has moved | no messages | no |
//! | NAT or several interfaces, also with changing source ports | answers | no |
//! | NAT, and the member has another cluster's data directory | refusals, which are answers | no |
//! | NAT, and the member does not know its cluster yet | answers without a cluster ID | no |
//! | NAT, and we only follow it or answer its pre-votes | we send no requests | no |
//! | NAT, and the member is slow or overloaded | an answer within the delay | no |
//! | the same with very short election timeouts | an answer within ten seconds | no |
//! | NAT, and the member has a hung disk but forwards reads | no requests that count | no |
//! | NAT, and either node restarts or pauses | a gap, which restarts the delay | no |
//! | a one-way link drops our messages | known source | no |
//! | the same behind a NAT | ambiguous | once, with the latest source |
//! | its address is written as IPv4-mapped IPv6 | known source | no |
//! | a move is in progress, announced before or within the delay | known source | no |
//! | the same, but a NAT hides the new address | we still send to the old one | once |
//! | its host name resolves to the new address within the delay | known source | no |
//! | its host name stays stale | unknown source, no answers | once, and names the host |
//! | its host name has never been resolved | we send to the source | no |
//! | a second process uses its ID, and the member is running | answers, or known source | no |
//! | the same while the member is down, or forged messages without keys | ambiguous | once |
//! | forged or replayed messages with keys | nothing, because they are dropped | no |
//! | a removed node keeps sending | not a member | no |

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::raft::Body;
use biglock::{Message, NodeId, Time};

use super::{Addresses, NodeAddress, Symptom, TIMEOUTS_UNTIL_WARNING};

/// Added to the election timeouts before a warning. Host names are resolved again at least this
/// often, and the transport supports round-trip times of up to this long.
const EXTRA_DELAY: Duration = Duration::from_secs(10);

/// How long a symptom must last before a warning.
pub(super) fn delay(election_timeout: Duration) -> Duration {
    let timeouts = election_timeout.saturating_mul(TIMEOUTS_UNTIL_WARNING);
    timeouts.saturating_add(EXTRA_DELAY)
}

/// The members that have sent a request from an unknown address, and since then have neither
/// answered nor sent from a known address. This is normally empty.
#[derive(Default)]
pub(crate) struct MovedMembers(BTreeMap<NodeId, Suspicion>);

#[derive(Default)]
struct Suspicion {
    /// Whether we have sent the member a request since its latest request to us.
    was_asked: bool,
    symptom: Symptom,
}

/// The details for the warning about a member that may have moved.
pub(crate) struct PossibleMove {
    pub(crate) member: NodeId,
    /// The address to which we send.
    pub(crate) address: SocketAddr,
    /// The member's host name, if it is listed by name.
    pub(crate) name: Option<NodeAddress>,
    /// The source address of its latest message.
    pub(crate) source: SocketAddr,
    /// Whether the symptom is that our replies get lost, rather than our requests.
    pub(crate) loses_replies: bool,
}

impl PossibleMove {
    pub(super) fn new(member: NodeId, source: SocketAddr, all: &Addresses) -> Option<PossibleMove> {
        let listed = all.addresses(member).next();
        Some(PossibleMove {
            member,
            address: all.current(member)?,
            name: listed.filter(|at| at.ip().is_none()).cloned(),
            source,
            loses_replies: false,
        })
    }
}

impl MovedMembers {
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(NodeId) -> bool) {
        self.0.retain(|id, _| keep(*id));
    }

    /// Records an attempt to send `messages` to the peer `id`.
    pub(crate) fn sending_to<'a>(
        &mut self,
        id: NodeId,
        mut messages: impl Iterator<Item = &'a Message>,
    ) {
        if let Some(suspicion) = self.0.get_mut(&id) {
            suspicion.was_asked |= messages.any(|message| is_request(&message.body));
        }
    }

    /// Records a message from an address to which we send.
    pub(crate) fn received_from_known(&mut self, id: NodeId) {
        self.0.remove(&id);
    }

    /// Records a message from any other address. Returns the details if it is time to warn.
    pub(crate) fn received_from_unknown(
        &mut self,
        (now, election_timeout): (Time, Duration),
        (message, source): (&Message, SocketAddr),
        addresses: &Addresses,
    ) -> Option<PossibleMove> {
        let member = message.from;
        if is_answer(&message.body) {
            self.0.remove(&member);
        }
        if !is_request(&message.body) || !addresses.members().contains(member) {
            return None;
        }
        let Suspicion { was_asked, symptom } = self.0.entry(member).or_default();
        if !(std::mem::take(was_asked) && symptom.occurs(now, delay(election_timeout))) {
            return None;
        }
        PossibleMove::new(member, source, addresses)
    }
}

/// Whether this is a request of a leader or a candidate, which a healthy receiver answers promptly.
/// ReadIndex does not count, because its answer waits for a majority.
fn is_request(body: &Body) -> bool {
    matches!(
        body.inner(),
        Body::PreVote { .. }
            | Body::RequestVote { .. }
            | Body::AppendEntries { .. }
            | Body::InstallSnapshot { .. }
    )
}

/// Whether this message shows that its sender receives what we send to its listed address.
pub(crate) fn is_answer(body: &Body) -> bool {
    match body.inner() {
        // A node sets `asks` when it refuses one of our messages, so that message has reached it.
        // An Introduction without `asks` proves nothing: it may answer our own Introduction, which
        // we send to the unknown source address as well as to the listed one.
        Body::Introduction(theirs) => theirs.asks,
        body => body.is_reply(),
    }
}
