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

pub(super) struct HostNames {
    /// The address of the client's socket.
    local: SocketAddr,
    listed: Vec<(NodeId, NodeAddress)>,
    pub(super) lookups: Lookups,
    resolver: Box<dyn HostLookups>,
    /// Why a lookup of a name has failed. An `io::Error` is not unwind safe.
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

    /// Waits until this node has an IP address, or any node. Returns the first such node.
    ///
    /// # Errors
    /// If the lookups fail or take too long, or the node is not listed.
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

    /// Why no node has an IP address.
    fn failure(&self) -> ClientError {
        match self.failures.first_key_value() {
            Some((name, (kind, why))) => ClientError::Unresolved {
                name: name.clone(),
                source: io::Error::new(*kind, why.as_str()),
            },
            None => ClientError::Config("no server has an address".into()),
        }
    }

    /// Begins the lookups that are due, and stores the results of those that have ended. Waits up
    /// to `wait` for the first result. After a failure, a host keeps its latest addresses.
    pub(super) fn look_up(&mut self, servers: &mut Servers, clock: &Clock, mut wait: Duration) {
        while let Some(Subject::Host(name)) = self.lookups.begin(clock.now()) {
            self.resolver.begin(&name);
        }
        while let Some((name, found)) = self.resolver.next(std::mem::take(&mut wait)) {
            let found = found.and_then(|found| usable(found, self.local));
            let subject = Subject::Host(name.clone());
            self.lookups.finish(clock.now(), &subject, &found);
            match found {
                Ok(found) => servers.on_resolved(clock.now(), name, &found),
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

    /// The host names that are listed for this node, or all.
    fn names(&self, only: Option<NodeId>) -> BTreeSet<NodeAddress> {
        let listed = self.listed.iter();
        let names =
            listed.filter(|(id, at)| at.ip().is_none() && only.is_none_or(|only| only == *id));
        names.map(|(_, name)| name.clone()).collect()
    }
}
