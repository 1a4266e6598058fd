//! The system calls of a transport, except for those of its socket.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use super::probe::{Finding, OpenProbe, Probe, Question};
use crate::authentication::Keys;
use crate::client::QueryError;
use crate::compat::blocking_probes;
use crate::peers::NodeAddress;

/// The calls that models replace. Each may block. The defaults are those of the operating system.
pub trait System: Send + Sync {
    /// A random number.
    fn random(&self) -> io::Result<u64> {
        crate::random::number()
    }

    /// The current addresses of a host.
    fn resolve(&self, name: &NodeAddress) -> io::Result<Vec<SocketAddr>> {
        name.resolve()
    }

    /// The current content of the key file.
    fn read(&self, file: &Path) -> io::Result<Vec<u8>> {
        Keys::read_again(file)
    }

    /// Begins a probe, and must not wait for its result. The default is for implementations that
    /// were written against release 0.3.0: it calls one of the three methods below, which wait.
    fn begin_probe(&self, probe: &Probe<'_>) -> OpenProbe {
        let (way, cluster, keys) = ((probe.from, probe.to), probe.cluster, probe.keys);
        let found = match probe.question {
            Question::Elections => self.probe(way, cluster, keys).map(Finding::Elections),
            Question::Port => self.probe_port(way, cluster, keys).map(Finding::Port),
            Question::Connection => Ok(Finding::of_connection(self.connect(way))),
        };
        match found {
            Err(QueryError::Refused { .. }) => Finding::Refused.at_once(),
            found => found.unwrap_or_else(Finding::failed).at_once(),
        }
    }

    /// Asks the process at `to` once how many elections it has won. `None` if its release does not
    /// report that.
    fn probe(
        &self,
        (from, to): (SocketAddr, SocketAddr),
        cluster: u64,
        keys: Option<&Keys>,
    ) -> Result<Option<u64>, QueryError> {
        let details = blocking_probes::query((from, to), cluster, keys).details()?;
        Ok(details.map(|details| details.metrics.elections_won))
    }

    /// Asks the process at `to` once for the TCP port on which it can be probed.
    fn probe_port(
        &self,
        (from, to): (SocketAddr, SocketAddr),
        cluster: u64,
        keys: Option<&Keys>,
    ) -> Result<Option<u16>, QueryError> {
        blocking_probes::query((from, to), cluster, keys).probe_port()
    }

    /// Connects to this TCP port, and closes the connection.
    fn connect(&self, (from, to): (SocketAddr, SocketAddr)) -> io::Result<()> {
        blocking_probes::connect((from, to))
    }
}

pub(crate) struct OperatingSystem;

impl System for OperatingSystem {
    fn begin_probe(&self, probe: &Probe<'_>) -> OpenProbe {
        probe.begin()
    }
}
