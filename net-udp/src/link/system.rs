//! The system calls of a transport, except for those of its socket.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::authentication::Keys;
use crate::client::status_query::{Query, QueryError};
use crate::peers::NodeAddress;
use crate::socket::probe_port;

/// The time to wait for the answer to a probe. A few of them limit the time to stop the
/// transport.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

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

    /// Asks the process at `to` once how many elections it has won. `None` if its release does not
    /// report that.
    fn probe(
        &self,
        (from, to): (SocketAddr, SocketAddr),
        cluster: u64,
        keys: Option<&Keys>,
    ) -> Result<Option<u64>, QueryError> {
        let query = Query::new(to, cluster, PROBE_TIMEOUT, keys);
        let details = query.once_from(from).details()?;
        Ok(details.map(|details| details.metrics.elections_won))
    }

    /// Asks the process at `to` once for the TCP port on which it can be probed.
    fn probe_port(
        &self,
        (from, to): (SocketAddr, SocketAddr),
        cluster: u64,
        keys: Option<&Keys>,
    ) -> Result<Option<u16>, QueryError> {
        let query = Query::new(to, cluster, PROBE_TIMEOUT, keys);
        query.once_from(from).probe_port()
    }

    /// Connects to this TCP port, and closes the connection.
    fn connect(&self, (from, to): (SocketAddr, SocketAddr)) -> io::Result<()> {
        probe_port::connect(from, to, PROBE_TIMEOUT)
    }
}

pub(crate) struct OperatingSystem;

impl System for OperatingSystem {}
