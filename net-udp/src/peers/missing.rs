//! Finds the members whose address is neither given nor learned. A plain value, which the transport
//! has under its lock.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::{NodeId, Time};

use super::{Addresses, Symptom, TIMEOUTS_UNTIL_WARNING};

#[derive(Default)]
pub(crate) struct MissingAddresses {
    /// The longest election timeout of the node. Without it, nothing is reported.
    pub(crate) election_timeout: Option<Duration>,
    members: BTreeMap<NodeId, Symptom>,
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
        self.members.entry(to).or_default().occurs(now, patience)
    }
}
