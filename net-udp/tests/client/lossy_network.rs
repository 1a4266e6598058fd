//! A network on loopback that loses, duplicates, delays and reorders datagrams.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use biglock_doubles::udp::FakeServer;
use fastrand::Rng;

/// Connections with the same faults.
pub struct LossyNetwork {
    /// The share of datagrams that are lost, those that arrive twice, and those that arrive after
    /// the next one, in percent.
    percents: [u64; 3],
    /// Longer datagrams are lost. The tests change it while they run.
    pub longest: Arc<AtomicUsize>,
    relays: Vec<FakeServer>,
}

impl LossyNetwork {
    pub fn new(lost: u64, twice: u64, late: u64, longest: usize) -> LossyNetwork {
        LossyNetwork {
            percents: [lost, twice, late],
            longest: Arc::new(longest.into()),
            relays: Vec::new(),
        }
    }

    /// Connects two addresses. Returns the address at which each reaches the other. If the first is
    /// unknown, it is the source of the first datagram.
    pub fn connect(&mut self, first: Option<SocketAddr>, second: SocketAddr) -> SocketAddr {
        let ([lost, twice, late], longest) = (self.percents, self.longest.clone());
        let mut rng = Rng::with_seed(self.relays.len() as u64);
        let mut happens = move |percent| rng.u64(..100) < percent;
        // For each direction.
        let mut delayed: [Option<Vec<u8>>; 2] = [None, None];
        let relay = FakeServer::relay(first, second, move |datagram| {
            let delayed = &mut delayed[usize::from(datagram.is_reply)];
            if datagram.bytes.len() > longest.load(Ordering::Relaxed) || happens(lost) {
                return;
            }
            if delayed.is_none() && happens(late) {
                *delayed = Some(datagram.bytes.to_vec());
                return;
            }
            datagram.forward();
            if happens(twice) {
                datagram.forward();
            }
            if let Some(delayed) = delayed.take() {
                datagram.send_on(&delayed);
            }
        });
        let address = relay.address;
        self.relays.push(relay);
        address
    }
}
