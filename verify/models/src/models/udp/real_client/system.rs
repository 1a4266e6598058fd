//! The client's fake socket and DNS resolver. While the client blocks on either, the simulated
//! nodes and network run.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use biglock::{SessionRequest, Time};
use biglock_site::{Datagram, Scenario};
use biglock_udp::NodeAddress;
use biglock_udp::codec::{self, AnyAsk, SAFE_DATAGRAM};
use biglock_udp::internals::{ClientDatagrams, Datagrams, HostLookups, Received};

use super::scene::Scene;
use crate::models::udp::network::CLIENT;
use crate::models::udp::process::{CLUSTER, RECEIVE_BUFFER, address};

/// A client call that makes this many system calls is considered stuck.
const MAX_SYSTEM_CALLS: u32 = 1000;

pub(super) const NOT_SENT: &str = "a send of the client fails";

/// What the client has used during its latest call.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) datagrams: u32,
    pub(super) lookups: u32,
    system_calls: u32,
}

pub(super) struct SystemState {
    pub(super) scene: Scene,
    pub(super) usage: Usage,
    /// The DNS lookup in progress, and the time at which it completes.
    lookup: Option<(NodeAddress, Time)>,
}

#[derive(Clone)]
pub(super) struct FakeSystem(Arc<Mutex<SystemState>>);

impl FakeSystem {
    pub(super) fn new(scene: Scene) -> FakeSystem {
        let (usage, lookup) = Default::default();
        FakeSystem(Arc::new(Mutex::new(SystemState {
            scene,
            usage,
            lookup,
        })))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, SystemState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn call(&self) -> MutexGuard<'_, SystemState> {
        let mut state = self.state();
        state.usage.system_calls += 1;
        let (calls, faults) = (state.usage.system_calls, &state.scene.faults);
        assert!(
            calls < MAX_SYSTEM_CALLS,
            "the client spins, or its call does not end (faults: {faults:?})"
        );
        state
    }
}

impl Datagrams for FakeSystem {
    fn send(&self, bytes: &[u8], to: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        // Dropping a client can send a datagram. Ignore it while a failed assertion is unwinding.
        if std::thread::panicking() {
            return Ok(());
        }
        assert!(bytes.len() <= SAFE_DATAGRAM, "a datagram is too long");
        let mut state = self.call();
        let now = state.scene.now();
        if now < state.scene.outages.sends {
            state.scene.world.reached(NOT_SENT);
            return Err(io::ErrorKind::NetworkUnreachable.into());
        }
        state.usage.datagrams += 1;
        if let Ok(Some(request)) = codec::decode_client_request(bytes, CLUSTER)
            && let AnyAsk::Session(SessionRequest::Call { session, .. }) = request.ask
        {
            state.scene.session = Some(session);
        }
        let (from, bytes) = (address(CLIENT), bytes.into());
        state.scene.transmit(Datagram { from, to, bytes });
        Ok(())
    }

    fn receive(&self, _: &mut [u8], _: bool) -> io::Result<Received> {
        panic!("the client waits without a timeout");
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        let scene = &mut self.call().scene;
        let Datagram { from, bytes, .. } = scene.arrived.pop_front()?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Some((bytes.len(), from, None))
    }

    fn receive_buffer(&self) -> usize {
        RECEIVE_BUFFER
    }
}

impl ClientDatagrams for FakeSystem {
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received> {
        let mut state = self.call();
        let scene = &mut state.scene;
        scene.run(scene.now() + wait, |scene| {
            !scene.arrived.is_empty() || !scene.closed_ports.is_empty()
        });
        if !scene.closed_ports.is_empty() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        drop(state);
        self.receive_now(buffer)
            .ok_or(io::ErrorKind::TimedOut.into())
    }

    fn next_closed_port(&self) -> Option<SocketAddr> {
        self.call().scene.closed_ports.pop_front()
    }
}

impl HostLookups for FakeSystem {
    fn begin(&self, name: &NodeAddress) {
        let mut state = self.call();
        assert!(state.lookup.is_none(), "two lookups of a name run at once");
        state.usage.lookups += 1;
        state.lookup = Some((name.clone(), state.scene.now() + state.scene.lookup_time));
    }

    fn next(&self, wait: Duration) -> Option<(NodeAddress, io::Result<Vec<SocketAddr>>)> {
        let SystemState { scene, lookup, .. } = &mut *self.call();
        let end = lookup.as_ref().map_or(Time::NEVER, |(_, end)| *end);
        scene.run(end.min(scene.now() + wait), |_| false);
        let (name, _) = lookup.take_if(|_| end <= scene.now())?;
        Some((name, Ok(Vec::from_iter(scene.service))))
    }
}
