//! Decides when to warn about a member for which this node has no address at all. It does no I/O,
//! and runs under the transport's lock.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::{NodeId, Time};

use super::{Addresses, Symptom, TIMEOUTS_UNTIL_WARNING};

#[derive(Default)]
pub(crate) struct MissingAddresses {
    members: BTreeMap<NodeId, Symptom>,
}

impl MissingAddresses {
    /// Records that a message to `to` was dropped for lack of an address. Returns whether to warn.
    #[cold]
    pub(crate) fn not_sent(
        &mut self,
        (now, election_timeout): (Time, Duration),
        to: NodeId,
        addresses: &Addresses,
    ) -> bool {
        // Skip members with an invalid or unresolvable address, which get a different warning.
        let has_none = |id: NodeId| {
            let member = addresses.members().get(id);
            member.is_some_and(|member| member.address.is_empty()) && !addresses.is_listed(id)
        };
        self.members.retain(|&id, _| has_none(id));
        if !has_none(to) {
            return false;
        }
        let patience = election_timeout.saturating_mul(TIMEOUTS_UNTIL_WARNING);
        self.members.entry(to).or_default().occurs(now, patience)
    }
}
