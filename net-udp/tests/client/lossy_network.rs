//! A network on loopback that loses, duplicates, delays and reorders datagrams.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use biglock_udp::codec::MAX_DATAGRAM;
use fastrand::Rng;

use crate::common::loopback;

/// What all wires do. The tests change it while they run.
#[derive(Debug, Default)]
pub struct Faults {
    /// The share of datagrams that are lost, those that arrive twice, and those that arrive after
    /// the next one, in percent.
    pub lost: AtomicU64,
    pub twice: AtomicU64,
    pub late: AtomicU64,
    /// Longer datagrams are lost.
    pub longest: AtomicUsize,
    stop: AtomicBool,
}

/// A connection between two addresses.
struct Wire {
    /// What the first one considers as the address of the second, and the reverse.
    ends: [Arc<UdpSocket>; 2],
    threads: Vec<JoinHandle<()>>,
}

/// Connections with the same faults.
pub struct LossyNetwork {
    pub faults: Arc<Faults>,
    wires: Vec<Wire>,
}

impl LossyNetwork {
    pub fn new(lost: u64, twice: u64, late: u64, longest: usize) -> LossyNetwork {
        let faults = Faults {
            lost: lost.into(),
            twice: twice.into(),
            late: late.into(),
            longest: longest.into(),
            stop: false.into(),
        };
        LossyNetwork {
            faults: faults.into(),
            wires: Vec::new(),
        }
    }

    /// Connects two addresses. Returns the address at which the first one reaches the second, and
    /// the reverse. If the first is unknown, it is the source of the first datagram.
    pub fn connect(&mut self, first: Option<SocketAddr>, second: SocketAddr) -> [SocketAddr; 2] {
        let bind = || Arc::new(UdpSocket::bind(loopback()).unwrap());
        let ends = [bind(), bind()];
        let known = Arc::new([Mutex::new(first), Mutex::new(Some(second))]);
        let threads = [0, 1].map(|side| {
            let (ends, known, faults) = (ends.clone(), known.clone(), self.faults.clone());
            let seed = 2 * self.wires.len() as u64 + side as u64;
            ends[side]
                .set_read_timeout(Some(Duration::from_millis(200)))
                .unwrap();
            let carry = move || carry(side, &ends, &known, &faults, seed);
            thread::Builder::new().spawn(carry).unwrap()
        });
        let addresses = [0, 1].map(|end: usize| ends[end].local_addr().unwrap());
        self.wires.push(Wire {
            ends,
            threads: threads.into(),
        });
        addresses
    }
}

/// Carries the datagrams that arrive at one end.
fn carry(
    side: usize,
    ends: &[Arc<UdpSocket>; 2],
    known: &[Mutex<Option<SocketAddr>>; 2],
    faults: &Faults,
    seed: u64,
) {
    let mut rng = Rng::with_seed(seed);
    let mut happens = |percent: &AtomicU64| rng.u64(..100) < percent.load(Ordering::Relaxed);
    let mut buffer = vec![0; MAX_DATAGRAM + 1];
    let mut late: Option<Vec<u8>> = None;
    while !faults.stop.load(Ordering::Relaxed) {
        let Ok((length, from)) = ends[side].recv_from(&mut buffer) else {
            continue;
        };
        known[side].lock().unwrap().get_or_insert(from);
        let Some(to) = *known[1 - side].lock().unwrap() else {
            continue;
        };
        let datagram = &buffer[..length];
        if length > faults.longest.load(Ordering::Relaxed) || happens(&faults.lost) {
            continue;
        }
        if late.is_none() && happens(&faults.late) {
            late = Some(datagram.to_vec());
            continue;
        }
        let copies = 1 + usize::from(happens(&faults.twice));
        for datagram in std::iter::repeat_n(datagram, copies).chain(late.take().as_deref()) {
            // The receiver may be stopped.
            let _ = ends[1 - side].send_to(datagram, to);
        }
    }
}

impl Drop for LossyNetwork {
    fn drop(&mut self) {
        self.faults.stop.store(true, Ordering::Relaxed);
        for wire in &mut self.wires {
            for end in &wire.ends {
                let _ = end.send_to(&[], end.local_addr().unwrap());
            }
            for thread in wire.threads.drain(..) {
                thread.join().unwrap();
            }
        }
    }
}
