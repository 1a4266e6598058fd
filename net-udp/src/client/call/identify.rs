//! Finds out which nodes are at the configured addresses, for a call that is about one specific
//! node. It sends leader queries, because the reply contains the sender's node ID, needs no
//! majority, and is harmless at any other node.
//!
//! A client binds to the first cluster that shows it a leader. Until then, the addresses take turns
//! in their configured order. If all were queried at once, the client would bind to the fastest
//! one, which may belong to another cluster by now. As in every other call, a later address still
//! wins if the earlier ones know no leader, or are slower than their turn.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use biglock::Time;

use super::Call;
use crate::codec::cluster_tag::ClusterTag;
use crate::round_trip::UNMEASURED;

/// Which addresses a client without a cluster may query.
#[derive(Default)]
pub(super) struct Turns {
    /// The addresses whose turn has begun. Each retry queries them again, in case of a loss.
    begun: BTreeSet<SocketAddr>,
    current: Option<Turn>,
}

struct Turn {
    address: SocketAddr,
    /// The first retry after this time gives up waiting for a reply.
    until: Time,
    is_closed: bool,
}

impl Turns {
    pub(super) fn on_closed(&mut self, address: SocketAddr) {
        if let Some(turn) = &mut self.current {
            turn.is_closed |= turn.address == address;
        }
    }

    /// Begins the next turn if the current one is over, and removes the `addresses` whose turn has
    /// not begun.
    fn select(&mut self, now: Time, addresses: &mut Vec<SocketAddr>) {
        if self.current.as_ref().is_none_or(|turn| turn.until <= now) {
            let next = addresses.iter().find(|at| !self.begun.contains(at));
            self.begun.extend(next);
            self.current = next.map(|&address| Turn {
                address,
                until: now + UNMEASURED,
                is_closed: false,
            });
        }
        addresses.retain(|at| self.begun.contains(at));
    }
}

impl Call<'_> {
    fn has_cluster(&self) -> bool {
        self.client.has_members || self.client.binding.tag() != ClusterTag::UNKNOWN
    }

    /// Whether the call is about one specific node, and has no working address for it. The address
    /// from the member list may be unreachable, for example on a private network.
    pub(super) fn misses_node(&self) -> bool {
        let is_identified = |to| self.client.servers.is_identified(to);
        let is_silent =
            self.client.is_overdue && !self.destination.address.is_some_and(is_identified);
        // For a `sought` node, the search itself tries the addresses until a cluster has answered.
        self.sought.is_some() && self.has_cluster()
            || self.search.target().only().is_some() && is_silent
    }

    /// If the call misses its node, queries the configured addresses that have not replied yet.
    /// That happens with each attempt, and whenever a reply or a closed port ends a turn early.
    pub(super) fn identify_addresses(&mut self, now: Time, is_attempt: bool) {
        let servers = &self.client.servers;
        let has_ended = |turn: &mut Turn| turn.is_closed || servers.is_identified(turn.address);
        let is_due = self.turns.current.take_if(has_ended).is_some() || is_attempt;
        if !is_due || !self.misses_node() {
            return;
        }
        let mut addresses = servers.unidentified();
        addresses.retain(|at| self.sought.is_some() || self.destination.address != Some(*at));
        if !self.has_cluster() {
            self.turns.select(now, &mut addresses);
        }
        for address in addresses {
            self.client.send_query(address);
        }
    }
}
