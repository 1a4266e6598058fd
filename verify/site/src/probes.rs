//! The random numbers of a transport, and what the probes of its failure detector find.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use biglock_udp::internals::{Finding, OpenProbe, Probe, System};
use fastrand::Rng;

/// The addresses at which the failure detector finds a closed port.
pub(crate) type ClosedPorts = Arc<Mutex<BTreeSet<SocketAddr>>>;

/// The operating system of a transport, apart from its socket.
pub(crate) struct Seeded(pub(crate) Mutex<Rng>, pub(crate) ClosedPorts);

impl System for Seeded {
    fn random(&self) -> io::Result<u64> {
        Ok(self.0.lock().unwrap().u64(..))
    }

    /// Only a closed port answers.
    fn begin_probe(&self, probe: &Probe<'_>) -> OpenProbe {
        let is_closed = self.1.lock().unwrap().contains(&probe.to);
        Box::new(move || is_closed.then_some(Finding::Refused))
    }
}
