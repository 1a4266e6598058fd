//! Finds the members whose address is neither given nor learned. A plain value, which the transport
//! has under its lock.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::{NodeId, Time};

use super::Addresses;

/// A member that runs sends a message within one election timeout, and so shows its address.
const TIMEOUTS_UNTIL_WARNING: u32 = 3;

#[derive(Default)]
pub(crate) struct MissingAddresses {
    /// The longest election timeout of the node. Without it, nothing is reported.
    pub(crate) election_timeout: Option<Duration>,
    members: BTreeMap<NodeId, Attempts>,
}

/// A series of attempts to send to a member. A long pause begins another one.
struct Attempts {
    first: Time,
    latest: Time,
    is_reported: bool,
}

impl MissingAddresses {
    /// Records that a message had no address. Returns whether to warn about its receiver now.
    #[cold]
    pub(crate) fn not_sent(&mut self, now: Time, to: NodeId, addresses: &Addresses) -> bool {
        // A host name that does not resolve and an invalid address have warnings of their own.
        let has_none = |id: NodeId| {
            let member = addresses.members().get(id);
            member.is_some_and(|member| member.address.is_empty()) && !addresses.is_listed(id)
        };
        self.members.retain(|&id, _| has_none(id));
        let Some(timeout) = self.election_timeout.filter(|_| has_none(to)) else {
            return false;
        };
        let patience = timeout.saturating_mul(TIMEOUTS_UNTIL_WARNING);
        let attempts = self.members.entry(to).or_insert(Attempts {
            first: now,
            latest: now,
            is_reported: false,
        });
        if now.since(attempts.latest) >= patience {
            attempts.first = now;
        }
        attempts.latest = now;
        now.since(attempts.first) >= patience && !std::mem::replace(&mut attempts.is_reported, true)
    }
}
