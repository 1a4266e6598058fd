//! A transport whose socket is in memory, and the turns of its threads.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use biglock::lock::Guarded;
use biglock::{Clock, Inbox, Outside, Time};
use biglock_udp::internals::{Batch, Datagrams, Received, Receiver, Sender, System, WaiterKind};
use biglock_udp::{UdpConfig, UdpTransport};
use fastrand::Rng;

use super::network::Parcel;

/// What was passed to a socket, and the datagrams that have arrived there.
#[derive(Default)]
pub struct Socket {
    has_offload: bool,
    receive_buffer: Option<usize>,
    sent: Mutex<Vec<Parcel>>,
    arrived: Mutex<VecDeque<(SocketAddr, Vec<u8>)>>,
}

struct Seeded(Mutex<Rng>);

pub struct Host {
    pub udp: UdpTransport,
    pub socket: Arc<Socket>,
    receiver: Receiver,
    sender: Sender,
}

impl Host {
    /// The reader answers each question with as many bytes as its digits say.
    pub fn new(config: UdpConfig, inbox: Inbox, clock: Clock, seed: u64) -> Host {
        let socket = Arc::new(Socket {
            receive_buffer: config.receive_buffer,
            ..Socket::new(config.offload)
        });
        let system = Arc::new(Seeded(Mutex::new(Rng::with_seed(seed))));
        let udp = UdpTransport::over(config, socket.clone(), system, clock).unwrap();
        let length = |digits: &[u8]| str::from_utf8(digits).unwrap().parse().unwrap();
        let udp = udp.with_reader(move |digits| vec![7; length(digits)].into());
        let (receiver, sender, _) = udp.threads(&mut Outside::caller(), inbox).unwrap();
        Host {
            udp,
            socket,
            receiver,
            sender,
        }
    }

    pub fn receive(&mut self, parcel: Parcel) {
        self.socket.arrive(parcel);
        while !self.socket.arrived.lock().unwrap().is_empty() {
            assert!(self.receiver.turn(&mut Outside::caller()));
        }
    }

    /// Takes the turns of the sender that are due, and returns the time of the next one.
    pub fn run_sender(&self, now: Time) -> Time {
        let (monitor, outside) = (self.udp.monitor(), &mut Outside::caller());
        for _ in 0..10_000 {
            let alarm = monitor.enter(outside, "read the timer", |state| {
                state.alarm(WaiterKind::Sender).unwrap_or(Time::NEVER)
            });
            if alarm > now {
                return alarm;
            }
            assert!(self.sender.turn(outside, |_, _| ()));
        }
        panic!("the sender never sleeps");
    }
}

impl Socket {
    pub fn new(has_offload: bool) -> Socket {
        Socket {
            has_offload,
            ..Socket::default()
        }
    }

    pub fn arrive(&self, (from, datagrams): Parcel) {
        let datagrams = datagrams.into_iter().map(|bytes| (from, bytes));
        self.arrived.lock().unwrap().extend(datagrams);
    }

    pub fn take_sent(&self) -> Vec<Parcel> {
        std::mem::take(&mut self.sent.lock().unwrap())
    }
}

impl Datagrams for Socket {
    fn send(&self, bytes: &[u8], to: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        self.sent.lock().unwrap().push((to, vec![bytes.into()]));
        Ok(())
    }

    fn send_batch(&self, batch: Batch<'_>, to: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        if !self.has_offload {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let datagrams = batch.datagrams().map(Vec::from).collect();
        self.sent.lock().unwrap().push((to, datagrams));
        Ok(())
    }

    fn receive(&self, buffer: &mut [u8], _: bool) -> io::Result<Received> {
        let received = self.receive_now(buffer);
        received.ok_or(io::ErrorKind::TimedOut.into())
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        let (from, bytes) = self.arrived.lock().unwrap().pop_front()?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Some((bytes.len(), from, None))
    }

    fn receive_buffer(&self) -> usize {
        self.receive_buffer.unwrap_or(4 << 20)
    }
}

impl System for Seeded {
    fn random(&self) -> io::Result<u64> {
        Ok(self.0.lock().unwrap().u64(..))
    }
}
