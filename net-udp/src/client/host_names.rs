//! Resolves the host names of a client's configuration, and passes the results to [`Servers`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{Clock, NodeId, Time};

use super::config::ClientConfig;
use super::error::ClientError;
use super::servers::Servers;
use crate::locked_state::lookups::{Lookups, Subject};
use crate::peers::{HostLookups, NodeAddress, Resolver, usable};
use crate::round_trip::UNMEASURED;

pub(super) struct HostNames {
    /// The address of the client's socket.
    local: SocketAddr,
    listed: Vec<(NodeId, NodeAddress)>,
    pub(super) lookups: Lookups,
    resolver: Box<dyn HostLookups>,
    /// The last lookup error for each host name. It is stored as kind and message, because an
    /// `io::Error` field would keep the client from being `UnwindSafe`.
    failures: BTreeMap<NodeAddress, (io::ErrorKind, String)>,
}

impl HostNames {
    pub(super) fn new(
        config: &ClientConfig,
        local: SocketAddr,
        resolver: Box<dyn HostLookups>,
    ) -> HostNames {
        let mut names = HostNames {
            local,
            listed: config.listed(),
            lookups: Lookups::default(),
            resolver,
            failures: BTreeMap::new(),
        };
        names.lookups.set_hosts(names.names(None));
        names
    }

    /// Waits for DNS lookups until node `only`, or any node if `only` is `None`, has an IP address.
    /// Returns that node's ID.
    ///
    /// # Errors
    /// If the lookups fail or take too long, or no address is configured for the node.
    pub(super) fn await_address(
        &mut self,
        servers: &mut Servers,
        only: Option<NodeId>,
        clock: &Clock,
        until: Time,
    ) -> Result<NodeId, ClientError> {
        let is_wanted = |id: &NodeId| only.is_none_or(|only| only == *id);
        if !servers.nodes().any(|id| is_wanted(&id)) {
            self.hurry();
        }
        let mut wait = Duration::ZERO;
        loop {
            self.look_up(servers, clock, wait);
            if let Some(id) = servers.nodes().find(is_wanted) {
                return Ok(id);
            }
            let mut names = self.names(only).into_iter();
            let Some(name) = names.find(|name| self.lookups.is_running(name)) else {
                return Err(only.map_or_else(|| self.failure(), ClientError::UnknownServer));
            };
            wait = until.since(clock.now());
            if wait.is_zero() {
                let source = Resolver::timed_out();
                return Err(ClientError::Unresolved { name, source });
            }
        }
    }

    /// Waits up to [`UNMEASURED`] until most servers have an IP address, so that a new client can
    /// ask a majority for its cluster at once.
    pub(super) fn await_most(&mut self, servers: &mut Servers, clock: &Clock, until: Time) {
        let until = until.min(clock.now() + UNMEASURED);
        while !servers.has_most_addresses()
            && clock.now() < until
            && (self.names(None).iter()).any(|name| self.lookups.is_running(name))
        {
            self.look_up(servers, clock, until.since(clock.now()));
        }
    }

    /// The error to return when no node has an IP address.
    fn failure(&self) -> ClientError {
        match self.failures.first_key_value() {
            Some((name, (kind, why))) => ClientError::Unresolved {
                name: name.clone(),
                source: io::Error::new(*kind, why.as_str()),
            },
            None => ClientError::Config("no server has an address".into()),
        }
    }

    /// Starts the DNS lookups that are due, and stores the results of finished ones. Waits up to
    /// `wait` for the first result. If a lookup fails, the host keeps its previous addresses.
    pub(super) fn look_up(&mut self, servers: &mut Servers, clock: &Clock, mut wait: Duration) {
        while let Some(Subject::Host(name)) = self.lookups.begin(clock.now()) {
            self.resolver.begin(&name);
        }
        while let Some((name, found)) = self.resolver.next(std::mem::take(&mut wait)) {
            let found = found.and_then(|found| usable(found, self.local));
            let subject = Subject::Host(name.clone());
            self.lookups.finish(clock.now(), &subject, &found);
            match found {
                Ok(found) => servers.on_resolved(&name, &found),
                Err(why) => drop(self.failures.insert(name, (why.kind(), why.to_string()))),
            }
        }
    }

    /// Resolves all host names again as soon as possible.
    pub(super) fn hurry(&mut self) {
        for name in self.names(None) {
            self.lookups.hurry(&name);
        }
    }

    /// The host names configured for node `only`, or for all nodes if `only` is `None`.
    fn names(&self, only: Option<NodeId>) -> BTreeSet<NodeAddress> {
        let listed = self.listed.iter();
        let names =
            listed.filter(|(id, at)| at.ip().is_none() && only.is_none_or(|only| only == *id));
        names.map(|(_, name)| name.clone()).collect()
    }
}
