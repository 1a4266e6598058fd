//! Finds the address of a node that the client's configuration does not list under its node ID.

use biglock::{NodeId, Time};

use super::admin::Admin;
use crate::client::error::ClientError;
use crate::client::exchange::search::Target;
use crate::codec::{AnyAsk, Outcome};
use crate::round_trip::UNMEASURED;

/// How often to search again for a member that has no usable address in the member list. That list
/// can arrive before the member's own reply, and the reply can be lost.
const RETRIES: u32 = 3;

impl Admin<'_> {
    /// Learns an address of node `id`, either from the node's own reply at a configured address or
    /// from the member list. Only the member list needs a majority.
    ///
    /// # Errors
    /// If there is no answer in time, or the node is not a member, or its address remains unknown.
    pub(super) fn locate(
        &mut self,
        id: NodeId,
        target: Target,
        until: Time,
    ) -> Result<(), ClientError> {
        let mut retries = 0..RETRIES;
        loop {
            let members = match self.request(AnyAsk::Members, target, until)? {
                _ if self.address(id).is_some() => return Ok(()),
                Outcome::Members { members, .. } => members,
                other => return Err(ClientError::of(other)),
            };
            if !members.contains_key(&id) {
                let members = members.into_keys().collect();
                return Err(ClientError::NotAMember { node: id, members });
            }
            if retries.next().is_none() {
                return Err(ClientError::UnknownServer(id));
            }
            let left = until.since(self.now());
            self.pause(UNMEASURED.min(left / (RETRIES + 1)));
        }
    }
}
