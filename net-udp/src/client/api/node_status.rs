//! The status queries with which a client follows a node that is being added or moved.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use biglock::{Status, StatusDetails, Time};

use super::addition::AddMemberError;
use super::admin::MemberList;
use super::handle::Client;
use crate::client::error::ClientError;
use crate::client::status_query::{QueryError, find_node, query_details_with_keys};
use crate::peers::{NodeAddress, this_machine};

/// The polling interval while waiting for a node to respond or to catch up.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The timeout for optional status requests, such as those that add detail to an error message. It
/// scales with the client's `timeout`, which users raise on high-latency networks.
pub fn short_timeout(timeout: Duration) -> Duration {
    (timeout / 5).max(Duration::from_millis(500))
}

impl Client {
    /// Queries the node at `addr`, and returns its IP address and status.
    ///
    /// Many machines resolve their own host name to loopback, where the node may not be listening.
    /// So if a host name leads to a closed loopback port, this retries with the IP address that
    /// this machine has on the members' network.
    #[doc(hidden)]
    pub fn status_at(
        &self,
        addr: &NodeAddress,
        members: &MemberList,
        wait: Duration,
    ) -> Result<(SocketAddr, Status), QueryError> {
        let config = &self.shared().config;
        let find = |addr, wait| find_node(addr, config.cluster, wait, config.keys.as_ref());
        let mut found = find(addr, wait);
        let mut others = members.values().filter_map(|member| member.address);
        if let Err(QueryError::Refused { addr: at }) = &found
            && addr.ip().is_none()
            && at.ip().is_loopback()
            && let Some(ip) = others.find_map(this_machine::address_towards)
        {
            let own = SocketAddr::new(ip, addr.port()).into();
            found = find(&own, wait.min(short_timeout(self.timeout))).or(found);
        }
        found.map(|(at, report)| (at, report.status))
    }

    /// Queries a node's detailed status. Returns `None` if the query fails.
    #[doc(hidden)]
    pub fn details_at(&self, at: SocketAddr) -> Option<StatusDetails> {
        let (config, wait) = (&self.shared().config, short_timeout(self.timeout));
        let details = query_details_with_keys(at, config.cluster, wait, config.keys.as_ref());
        Some(details.ok()??.status)
    }

    /// The timeout for one status request in a polling loop: the time `until` the loop's deadline,
    /// but at least `short_timeout`. Without that minimum, a request just before the deadline could
    /// report a healthy node as unresponsive.
    pub(super) fn time_to_answer(&self, until: Time) -> Duration {
        until.since(self.now()).max(short_timeout(self.timeout))
    }

    /// Sleeps between two polls. Fails if the client is closed.
    pub(super) fn pause(&self) -> Result<(), ClientError> {
        self.admin().map(|mut admin| admin.pause(POLL_INTERVAL))
    }

    pub(super) fn now(&self) -> Time {
        self.shared().system.clock.now()
    }
}

/// Rejects `addr` if it is a loopback address and some member runs on another machine. Host names
/// other than `localhost` are accepted without a lookup, because many machines resolve their own
/// name to loopback even though other machines can reach them by that name.
pub fn check_not_hidden(addr: &NodeAddress, members: &MemberList) -> Result<(), AddMemberError> {
    let others = members.values().filter_map(|member| member.address);
    let text = addr.to_string();
    let is_localhost = text.starts_with("localhost:") || text.starts_with("localhost.:");
    let loopback = is_localhost.then(|| (Ipv4Addr::LOCALHOST, addr.port()).into());
    let ip = addr.ip().or(loopback);
    match ip.and_then(|at| this_machine::is_hidden_from(at, others)) {
        Some(other) => Err(AddMemberError::WrongAddress(format!(
            "the member at {other} cannot reach this address: write one in its network"
        ))),
        None => Ok(()),
    }
}

/// Returns a caveat for messages about a host name, which the cluster's members may resolve
/// differently from this machine. Returns an empty string for an IP address.
pub fn as_resolved_here(addr: &NodeAddress) -> &'static str {
    addr.ip().map_or(", as this machine resolves it", |_| "")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use biglock::NodeId;

    use super::*;
    use crate::codec::MemberInfo;

    #[test]
    fn only_an_address_that_is_loopback_on_every_machine_is_hidden() {
        // Reserved for documentation, so no machine has it. Nothing is sent or resolved.
        let (voter, address) = (true, "192.0.2.1:1".parse().ok());
        let members = BTreeMap::from([(NodeId(1), MemberInfo { voter, address })]);
        let is_hidden = |text: &str| check_not_hidden(&text.parse().unwrap(), &members).is_err();
        for text in [
            "127.0.1.1:2",
            "[::1]:2",
            "[::ffff:127.0.0.1]:2",
            "LocalHost.:2",
        ] {
            assert!(is_hidden(text), "{text}");
        }
        assert!(!is_hidden("node-2:2") && !is_hidden("192.0.2.2:2"));
    }
}
