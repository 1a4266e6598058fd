//! A transport whose socket is in memory, and the iterations of its threads.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use biglock::lock::Guarded;
use biglock::{Clock, Inbox, Outside, Time};
use biglock_udp::internals::{
    Batch, Datagrams, ProcessChecks, Received, Receiver, Sender, WaiterKind,
};
use biglock_udp::{UdpConfig, UdpTransport};
use fastrand::Rng;

use crate::probes::{Probes, Seeded};

/// The datagrams of one call, and the other host.
pub(crate) type Parcel = (SocketAddr, Vec<Vec<u8>>);

/// What was passed to a socket, and the datagrams that have arrived there.
#[derive(Default)]
pub struct Socket {
    has_offload: bool,
    receive_buffer: Option<usize>,
    sent: Mutex<Vec<Parcel>>,
    arrived: Mutex<VecDeque<(SocketAddr, Vec<u8>)>>,
    /// The faults of its calls.
    pub faults: Mutex<Faults>,
}

/// Something that a real socket can do at any call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A send leaves the send buffer half full, until the next send.
    Congested,
    /// The send of one datagram returns an error.
    SendFails,
    /// The send of a batch returns an error.
    BatchFails,
    /// A signal or an ICMP error interrupts a receive.
    ReceiveFails,
    /// One receive returns several datagrams (GRO).
    Coalesced,
}

/// The faults of one socket. By default, it has none.
#[derive(Default)]
pub struct Faults {
    /// The probability of each fault, per call.
    rates: Vec<(Fault, f64)>,
    random: Rng,
    is_congested: bool,
    /// The faults so far.
    pub happened: BTreeSet<Fault>,
}

impl Faults {
    /// Makes each of these faults happen with its probability.
    pub fn new(rates: Vec<(Fault, f64)>, random: Rng) -> Faults {
        Faults {
            rates,
            random,
            ..Faults::default()
        }
    }

    fn happens(&mut self, fault: Fault) -> bool {
        let rate = self.rates.iter().find(|(kind, _)| *kind == fault);
        let happens = rate.is_some_and(|(_, rate)| self.random.f64() < *rate);
        self.happened.extend(happens.then_some(fault));
        happens
    }

    fn fail(&mut self, fault: Fault, errors: &[ErrorKind]) -> io::Result<()> {
        if self.happens(fault) {
            return Err(errors[self.random.usize(..errors.len())].into());
        }
        Ok(())
    }

    fn on_send(&mut self, fault: Fault) -> io::Result<()> {
        use ErrorKind::*;
        self.is_congested = self.happens(Fault::Congested);
        self.fail(
            fault,
            &[
                WouldBlock,
                Interrupted,
                OutOfMemory,
                PermissionDenied,
                InvalidInput,
                NetworkUnreachable,
                ConnectionRefused,
            ],
        )
    }

    /// The result of a call that receives.
    pub(crate) fn on_receive(&mut self) -> io::Result<()> {
        use ErrorKind::*;
        self.fail(
            Fault::ReceiveFails,
            &[Interrupted, ConnectionRefused, ConnectionReset],
        )
    }
}

/// A transport, and the state of its threads.
pub struct Host {
    pub(crate) udp: UdpTransport,
    /// Its socket.
    pub socket: Arc<Socket>,
    receiver: Receiver,
    sender: Sender,
    checks: ProcessChecks,
}

impl Host {
    pub(crate) fn bind(
        config: UdpConfig,
        clock: Clock,
        probes: Probes,
        seed: u64,
    ) -> (UdpTransport, Arc<Socket>) {
        let socket = Arc::new(Socket {
            receive_buffer: config.receive_buffer,
            ..Socket::new(config.offload)
        });
        let random = Mutex::new(Rng::with_seed(seed));
        let system = Arc::new(Seeded(random, probes, config.listen));
        let udp = UdpTransport::over(config, socket.clone(), system, clock);
        (udp.unwrap(), socket)
    }

    pub(crate) fn start(udp: UdpTransport, socket: Arc<Socket>, inbox: Inbox) -> Host {
        let (receiver, sender, checks) = udp.threads(&mut Outside::caller(), inbox).unwrap();
        Host {
            udp,
            socket,
            receiver,
            sender,
            checks,
        }
    }

    /// Runs an iteration of the receiver, and returns whether it has more work.
    pub(crate) fn run_receiver(&mut self) -> bool {
        assert!(self.receiver.run_once(&mut Outside::caller()));
        !self.socket.arrived.lock().unwrap().is_empty() || self.receiver.has_backlog()
    }

    /// Whether every transfer has ended, and every request has its reply.
    pub fn is_idle(&self) -> bool {
        let (monitor, outside) = (self.udp.monitor(), &mut Outside::caller());
        monitor.enter(outside, "read the state", |state| state.is_idle())
    }

    /// Runs the iterations of the sender and the failure detector that are due, and returns the
    /// time of the next one.
    pub(crate) fn run_sender(&self, now: Time) -> Time {
        let (monitor, outside) = (self.udp.monitor(), &mut Outside::caller());
        for _ in 0..10_000 {
            let (sender, checks) = monitor.enter(outside, "read the timer", |state| {
                assert!(
                    !state.is_sending(),
                    "no large message can be sent: `sending` is set, but no thread holds packets"
                );
                let sender = state.alarm(WaiterKind::Sender).unwrap_or(Time::NEVER);
                (sender, self.checks.due(state))
            });
            if sender <= now {
                assert!(self.sender.run_once(outside, |_, _| ()));
            } else if checks <= now {
                assert!(self.checks.run_once(outside));
            } else {
                return sender.min(checks);
            }
        }
        panic!("the sender never sleeps");
    }
}

impl Socket {
    /// An empty socket, with or without GSO and GRO.
    pub(crate) fn new(has_offload: bool) -> Socket {
        Socket {
            has_offload,
            ..Socket::default()
        }
    }

    /// Adds datagrams to those that wait for the receiver.
    pub(crate) fn arrive(&self, (from, datagrams): Parcel) {
        let datagrams = datagrams.into_iter().map(|bytes| (from, bytes));
        self.arrived.lock().unwrap().extend(datagrams);
    }

    /// Takes the datagrams that were sent.
    pub(crate) fn take_sent(&self) -> Vec<Parcel> {
        std::mem::take(&mut self.sent.lock().unwrap())
    }
}

impl Datagrams for Socket {
    fn send(&self, bytes: &[u8], to: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        self.faults.lock().unwrap().on_send(Fault::SendFails)?;
        self.sent.lock().unwrap().push((to, vec![bytes.into()]));
        Ok(())
    }

    fn send_batch(&self, batch: Batch<'_>, to: SocketAddr, _: Option<IpAddr>) -> io::Result<()> {
        if !self.has_offload {
            return Err(ErrorKind::Unsupported.into());
        }
        self.faults.lock().unwrap().on_send(Fault::BatchFails)?;
        let datagrams = batch.datagrams().map(Vec::from).collect();
        self.sent.lock().unwrap().push((to, datagrams));
        Ok(())
    }

    fn receive(&self, buffer: &mut [u8], _: bool) -> io::Result<Received> {
        let received = self.receive_now(buffer);
        received.ok_or(ErrorKind::TimedOut.into())
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        let (from, bytes) = self.arrived.lock().unwrap().pop_front()?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Some((bytes.len(), from, None))
    }

    fn receive_batch(&self, buffer: &mut [u8], _: bool) -> io::Result<(Received, usize)> {
        self.faults.lock().unwrap().on_receive()?;
        let received = self.receive_batch_now(buffer);
        received.ok_or(ErrorKind::TimedOut.into())
    }

    /// Like Linux, coalesces datagrams of one source and length. The last one may be shorter.
    fn receive_batch_now(&self, buffer: &mut [u8]) -> Option<(Received, usize)> {
        let (stride, from, own) = self.receive_now(buffer)?;
        let (mut arrived, mut length) = (self.arrived.lock().unwrap(), stride);
        while let Some((source, next)) = arrived.front()
            && self.has_offload
            && *source == from
            && (1..=stride).contains(&next.len())
            && length.is_multiple_of(stride)
            && length + next.len() <= buffer.len()
            && self.faults.lock().unwrap().happens(Fault::Coalesced)
        {
            buffer[length..][..next.len()].copy_from_slice(next);
            length += next.len();
            arrived.pop_front();
        }
        Some(((length, from, own), stride))
    }

    fn is_congested(&self) -> bool {
        self.faults.lock().unwrap().is_congested
    }

    fn receive_buffer(&self) -> usize {
        self.receive_buffer.unwrap_or(4 << 20)
    }
}
