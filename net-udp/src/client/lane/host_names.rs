//! Resolves the host names of a client's configuration, and passes the results to [`Servers`].
//!
//! The lanes share one [table](crate::client::queue::host_table) and one resolver. Whichever lane
//! has a request starts the lookups that are due, so an idle client sends no DNS queries.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use biglock::lock::WaitState;
use biglock::{NodeId, Outside, Time};

use crate::client::cluster::servers::Servers;
use crate::client::config::ClientConfig;
use crate::client::error::ClientError;
use crate::client::queue::Waiter;
use crate::client::queue::host_table::Resolved;
use crate::client::shared::Shared;
use crate::peers::{Resolver, usable};
use crate::round_trip::UNMEASURED;

/// One lane's view of the host names.
pub(super) struct HostNames {
    /// The address of the lane's socket.
    local: SocketAddr,
    has_names: bool,
    /// Whether the next [`look_up`](HostNames::look_up) resolves the names ahead of their time.
    in_a_hurry: bool,
    resolved: Arc<Resolved>,
}

impl HostNames {
    pub(super) fn new(config: &ClientConfig, local: SocketAddr) -> HostNames {
        HostNames {
            local,
            has_names: !config.host_names(None).is_empty(),
            in_a_hurry: false,
            resolved: Arc::default(),
        }
    }

    /// Waits for DNS lookups until node `only`, or any node if `only` is `None`, has an IP address.
    /// Returns that node's ID.
    ///
    /// # Errors
    /// If the lookups fail or take too long, or no address is configured for the node.
    pub(super) fn await_address(
        &mut self,
        shared: &Shared,
        outside: &mut Outside,
        servers: &mut Servers,
        only: Option<NodeId>,
        until: Time,
    ) -> Result<NodeId, ClientError> {
        let is_wanted = |id: &NodeId| only.is_none_or(|only| only == *id);
        if !servers.nodes().any(|id| is_wanted(&id)) {
            self.hurry();
        }
        let mut wait = Duration::ZERO;
        loop {
            self.look_up(shared, outside, servers, wait);
            if let Some(id) = servers.nodes().find(is_wanted) {
                return Ok(id);
            }
            let mut names = shared.config.host_names(only).into_iter();
            let Some(name) = names.find(|name| self.resolved.running.contains(name)) else {
                return Err(only.map_or_else(|| self.failure(), ClientError::UnknownServer));
            };
            wait = until.since(shared.system.clock.now());
            if wait.is_zero() {
                let source = Resolver::timed_out();
                return Err(ClientError::Unresolved { name, source });
            }
        }
    }

    /// Waits up to [`UNMEASURED`] until most servers have an IP address, so that a new client can
    /// ask a majority for its cluster at once.
    pub(super) fn await_most(
        &mut self,
        shared: &Shared,
        outside: &mut Outside,
        servers: &mut Servers,
        until: Time,
    ) {
        let clock = &shared.system.clock;
        let until = until.min(clock.now() + UNMEASURED);
        while !servers.has_most_addresses()
            && clock.now() < until
            && !self.resolved.running.is_empty()
        {
            self.look_up(shared, outside, servers, until.since(clock.now()));
        }
    }

    /// The error to return when no node has an IP address.
    fn failure(&self) -> ClientError {
        match self.resolved.failures.first_key_value() {
            Some((name, (kind, why))) => ClientError::Unresolved {
                name: name.clone(),
                source: io::Error::new(*kind, why.as_str()),
            },
            None => ClientError::Config("no server has an address".into()),
        }
    }

    /// Starts the DNS lookups that are due, and stores the results of finished ones. Waits up to
    /// `wait` for a change that this lane has not seen.
    pub(super) fn look_up(
        &mut self,
        shared: &Shared,
        outside: &mut Outside,
        servers: &mut Servers,
        mut wait: Duration,
    ) {
        let (resolver, seen) = (&shared.system.lookups, self.resolved.version);
        if !self.has_names {
            if !wait.is_zero() {
                resolver.next(wait);
            }
            return;
        }
        let in_a_hurry = std::mem::take(&mut self.in_a_hurry);
        let (due, collects) = shared.enter(outside, "begin lookups", |state| {
            let until = state.now() + wait;
            state.wait_checked(Waiter::Lookups, "a lookup", move |state, now| {
                let table = &state.host_table;
                let has_news = table.resolved.version != seen;
                WaitState::ready_if(
                    has_news || !table.is_collecting || until <= now,
                    Some(until),
                )
            });
            let (now, table) = (state.now(), &mut state.host_table);
            let has_news = table.resolved.version != seen;
            wait = if has_news {
                Duration::ZERO
            } else {
                until.since(now)
            };
            let due = table.begin(now, in_a_hurry);
            self.resolved = table.resolved.clone();
            let has_work = !wait.is_zero() || !table.resolved.running.is_empty();
            (
                due,
                has_work && !std::mem::replace(&mut table.is_collecting, true),
            )
        });
        due.iter().for_each(|name| resolver.begin(name));
        if collects {
            let results = std::iter::from_fn(|| resolver.next(std::mem::take(&mut wait)));
            let keep_usable = |(name, found): (_, io::Result<_>)| {
                (name, found.and_then(|found| usable(found, self.local)))
            };
            let results = Vec::from_iter(results.map(keep_usable));
            self.resolved = shared.enter(outside, "finish lookups", |state| {
                let (now, table) = (state.now(), &mut state.host_table);
                (results.into_iter()).for_each(|found| table.finish(now, found));
                table.is_collecting = false;
                table.resolved.clone()
            });
        }
        if self.resolved.version != seen {
            self.apply(servers);
        }
    }

    /// Passes the last known addresses to `servers`.
    pub(super) fn apply(&self, servers: &mut Servers) {
        for (name, addresses) in &self.resolved.addresses {
            servers.on_resolved(name, addresses);
        }
    }

    /// Resolves all host names again as soon as their backoff permits.
    pub(super) fn hurry(&mut self) {
        self.in_a_hurry = true;
    }
}

#[cfg(test)]
mod tests;
