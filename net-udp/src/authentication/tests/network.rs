//! Sockets with keys in a hostile network, without any I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::Time;
use fastrand::Rng;

use crate::authentication::tickets::Header;
use crate::authentication::{KeyRing, Keys, Refused, Tickets, open, seal};

const KEYS: [&str; 2] = [super::KEY, "fedcba9876543210fedcba9876543210"];

/// A datagram with the positions of its sender and its receiver.
type Sent = (usize, usize, Vec<u8>);

struct Socket {
    tickets: Tickets,
    keys: KeyRing,
}

struct Network {
    sockets: Vec<Socket>,
    random: Rng,
    now: Time,
    in_flight: VecDeque<Sent>,
    history: Vec<Sent>,
    /// The payloads that each socket has accepted.
    accepted: BTreeMap<usize, Vec<Vec<u8>>>,
    /// The inputs of the key derivation, and the nonce, of each encrypted datagram.
    nonces: BTreeSet<Vec<u8>>,
}

fn address(position: usize) -> SocketAddr {
    ([192, 0, 2, 1], position as u16).into()
}

impl Network {
    fn new(seed: u64, count: usize) -> Network {
        let mut network = Network {
            sockets: Vec::new(),
            random: Rng::with_seed(seed),
            now: Time::ZERO,
            in_flight: VecDeque::new(),
            history: Vec::new(),
            accepted: BTreeMap::new(),
            nonces: BTreeSet::new(),
        };
        network.sockets = Vec::from_iter((0..count).map(|_| network.new_socket()));
        network
    }

    fn new_socket(&mut self) -> Socket {
        Socket {
            tickets: Tickets::new(self.random.u64(..), self.random.u128(..)),
            keys: Keys::new(KEYS).unwrap().ring(),
        }
    }

    fn restart(&mut self, at: usize) {
        self.sockets[at] = self.new_socket();
    }

    fn transmit(&mut self, (from, to): (usize, usize), header: Header, payload: &[u8]) {
        let sealed = seal(&self.sockets[from].keys, header, payload, <[u8]>::to_vec);
        if header.salt.is_some() {
            let is_new = self
                .nonces
                .insert([&sealed[2..10], &sealed[14..50]].concat());
            assert!(is_new, "a key and a nonce repeat");
        }
        self.history.push((from, to, sealed.clone()));
        self.in_flight.push_back((from, to, sealed));
    }

    fn send(&mut self, from: usize, to: usize, payload: &[u8]) {
        let tickets = &mut self.sockets[from].tickets;
        let header = tickets.outgoing(self.now, address(to), payload);
        self.transmit((from, to), header, payload);
    }

    /// Returns whether the receiver has accepted a payload.
    fn deliver(&mut self, (from, to, sealed): &Sent) -> Result<bool, Refused> {
        let (socket, sealed) = (&mut self.sockets[*to], &mut sealed.clone());
        let mut batch = [open(&socket.keys, sealed)?];
        socket.tickets.admit(self.now, address(*from), &mut batch);
        let [mut opened] = batch;
        let answer = opened.admission.answer.take();
        let accepted = opened.finish(&socket.keys, |_| Ok(()));
        if let Some((answer, number)) = answer {
            self.transmit((*to, *from), answer, &number.to_be_bytes());
        }
        for (queued, address) in &opened.admission.waiting {
            self.send(*to, address.port().into(), queued);
        }
        let accepted = accepted?.map(Vec::from);
        self.accepted
            .entry(*to)
            .or_default()
            .extend(accepted.clone());
        Ok(accepted.is_some())
    }

    fn settle(&mut self) {
        for _ in 0..100 {
            let Some(sent) = self.in_flight.pop_front() else {
                return;
            };
            let _ = self.deliver(&sent);
        }
        panic!("the sockets answer each other forever");
    }

    /// Sends `payload` once. Returns whether it has arrived, and whether it was visible on the way.
    fn exchange(&mut self, from: usize, to: usize, payload: &[u8]) -> (bool, bool) {
        self.history.clear();
        self.accepted.clear();
        self.send(from, to, payload);
        self.settle();
        let has_arrived = self.accepted.get(&to).is_some_and(|it| it == &[payload]);
        (has_arrived, self.shows(payload))
    }

    fn shows(&self, payload: &[u8]) -> bool {
        let shows = |(.., sealed): &Sent| sealed.windows(payload.len()).any(|it| it == payload);
        self.history.iter().any(shows)
    }

    /// Returns a changed, truncated or extended copy of a datagram.
    fn tampered(&mut self, sealed: &[u8]) -> Vec<u8> {
        let (mut bytes, at) = (sealed.to_vec(), self.random.usize(..sealed.len()));
        match self.random.u8(..5) {
            0 => bytes[at] ^= self.random.u8(1..),
            // The other kind of envelope.
            1 => bytes[0] ^= 1,
            2 => bytes.truncate(at),
            3 => drop(bytes.remove(at)),
            _ => bytes.insert(at + 1, self.random.u8(..)),
        }
        bytes
    }
}

#[test]
fn no_changed_replayed_or_reflected_datagram_is_accepted_and_no_nonce_repeats() {
    const SECRET: &[u8] = b"a secret of the application";
    let mut total = 0;
    for seed in 0..100 {
        let mut net = Network::new(seed, 3);
        for step in 0..400_u32 {
            let from = net.random.usize(..3);
            let to = (from + net.random.usize(1..3)) % 3;
            let padding = vec![0; net.random.choice([0, 1, 1000]).unwrap()];
            let payload = |part: u8| [&step.to_be_bytes(), &[part][..], SECRET, &padding].concat();
            match net.random.u8(..100) {
                0 => net.restart(from),
                1..4 => {
                    let mut keys = KEYS;
                    net.random.shuffle(&mut keys);
                    net.sockets[from].keys = Keys::new(keys).unwrap().ring();
                }
                4..8 => {
                    net.now = net.now
                        + net
                            .random
                            .choice([1, 30, 70])
                            .map(Duration::from_secs)
                            .unwrap()
                }
                8..30 => net.send(from, to, &payload(0)),
                30..35 => {
                    // Another thread sends before this one has used its headers.
                    let headers = net.sockets[from].tickets.reserve(net.now, address(to), 3);
                    net.send(from, to, &payload(0));
                    for (header, part) in headers.into_iter().flatten().zip(1..) {
                        net.transmit((from, to), header, &payload(part));
                    }
                }
                35..80 if !net.in_flight.is_empty() => {
                    let overtaken = net.random.usize(..net.in_flight.len().min(3));
                    let sent = net.in_flight.remove(overtaken).unwrap();
                    let tampered = (sent.0, sent.1, net.tampered(&sent.2));
                    assert_eq!(net.deliver(&tampered), Err(Refused::Unauthenticated));
                    let _ = net.deliver(&sent);
                }
                _ if !net.history.is_empty() => {
                    // A replay from any address, to its receiver, its sender or a third socket.
                    let chosen = net.random.usize(..net.history.len());
                    let (sender, _, sealed) = net.history[chosen].clone();
                    let has_accepted = net.deliver(&(from, to, sealed)) == Ok(true);
                    assert!(!has_accepted || to != sender, "seed {seed}: a reflection");
                }
                _ => {}
            }
        }
        let accepted = Vec::from_iter(net.accepted.values().flatten());
        let distinct = BTreeSet::from_iter(&accepted);
        assert_eq!(distinct.len(), accepted.len(), "seed {seed}: a duplicate");
        assert!(accepted.iter().all(|it| it[5..].starts_with(SECRET)));
        assert!(!net.shows(SECRET), "seed {seed}");
        total += accepted.len();
    }
    assert!(total > 1000, "only {total} datagrams were accepted");
}

#[test]
fn sockets_with_the_same_id_have_different_keys() {
    let encrypted = |salt| {
        let mut net = Network::new(1, 2);
        net.sockets[0].tickets = Tickets::new(7, salt);
        net.exchange(0, 1, b"the same payload");
        net.history.pop().unwrap().2
    };
    let (first, second) = (encrypted(1), encrypted(2));
    assert_eq!(first[..34], second[..34]);
    assert_ne!(first[50..66], second[50..66]);
}

/// Only the reply to a datagram with an outdated ticket tells the sender about the restart.
#[test]
fn a_retry_reaches_a_restarted_receiver_and_is_encrypted() {
    const PAYLOAD: &[u8] = b"a request of a client";
    let mut net = Network::new(1, 2);
    assert_eq!(net.exchange(0, 1, PAYLOAD), (true, false));
    net.restart(1);
    assert_eq!(net.exchange(0, 1, PAYLOAD), (false, false));
    assert_eq!(net.exchange(0, 1, PAYLOAD), (true, false));
    assert_eq!(net.exchange(1, 0, PAYLOAD), (true, false));
}
