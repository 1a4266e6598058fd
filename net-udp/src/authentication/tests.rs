mod network;

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use super::*;
use crate::client::lane::socket::ClientSocket;
use crate::codec::{self, SAFE_DATAGRAM, STATUS_DATAGRAM, decode_request};
use crate::socket::Datagrams;

const KEY: &str = "0123456789abcdef0123456789abcdef";

fn socket(key: &str) -> ClientSocket {
    let keys = Keys::new([key]).unwrap();
    let socket = ClientSocket::bind("127.0.0.1:0".parse().unwrap(), Some(&keys)).unwrap();
    let timeout = Some(Duration::from_secs(20));
    socket.plain.udp.set_read_timeout(timeout).unwrap();
    socket
}

fn address(socket: &ClientSocket) -> SocketAddr {
    socket.plain.udp.local_addr().unwrap()
}

/// Receives one datagram with its envelope.
fn sealed(socket: &ClientSocket) -> Vec<u8> {
    let mut buffer = vec![0; 2000];
    let (length, ..) = socket.plain.receive(&mut buffer, false).unwrap();
    buffer.truncate(length);
    buffer
}

/// Opens a datagram from `from`, and returns its content.
fn open(
    socket: &mut ClientSocket,
    sealed: &[u8],
    from: &ClientSocket,
) -> Result<Option<Vec<u8>>, Refused> {
    let mut opened = Ok(None);
    socket.open((&mut sealed.to_vec(), 0), address(from), |content| {
        opened = content.map(|it| Some(it.to_vec()));
    });
    opened
}

/// Two sockets that have tickets of each other.
fn pair() -> [ClientSocket; 2] {
    let [mut a, mut b] = [socket(KEY), socket(KEY)];
    a.send(b"first", address(&b)).unwrap();
    let question = sealed(&b);
    assert_eq!(open(&mut b, &question, &a), Ok(None));
    let answer = sealed(&a);
    assert!(answer.len() <= question.len());
    assert_eq!(open(&mut a, &answer, &b), Ok(None));
    let got = sealed(&b);
    assert_eq!(open(&mut b, &got, &a), Ok(Some(b"first".to_vec())));
    [a, b]
}

#[test]
fn a_datagram_with_any_altered_byte_is_refused_and_then_still_valid() {
    let [mut a, mut b] = pair();
    b.send(b"vote", address(&a)).unwrap();
    let good = sealed(&a);
    for at in 0..good.len() {
        let mut altered = good.clone();
        altered[at] ^= 1;
        assert_eq!(open(&mut a, &altered, &b), Err(Refused::Unauthenticated));
    }
    for length in 0..good.len() {
        assert_eq!(
            open(&mut a, &good[..length], &b),
            Err(Refused::Unauthenticated)
        );
    }
    assert_eq!(open(&mut a, b"vote", &b), Err(Refused::Unauthenticated));
    assert_eq!(open(&mut a, &good, &b), Ok(Some(b"vote".to_vec())));
    assert_eq!(open(&mut a, &good, &b), Err(Refused::Replayed));
    // Sent back to where it came from.
    assert_eq!(open(&mut b, &good, &a), Err(Refused::Replayed));
}

/// Python's `cryptography` and `blake3` computed the expected bytes, by following `docs/formats.md`.
#[test]
fn the_encrypted_envelope_keeps_its_bytes() {
    let ticket = |process, period| tickets::Ticket { process, period };
    let header = tickets::Header {
        kind: tickets::Kind::Datagram,
        from: ticket(1, 2),
        to: ticket(3, 4),
        number: (1 << 63) + 5,
        salt: Some(6),
    };
    let keys = Keys::new([KEY]).unwrap().ring();
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    assert_eq!(
        seal(&keys, header, b"vote", hex),
        "83000000000000000001000000020000000000000003000000048000000000000005\
         000000000000000000000000000000069beea57bc3b7a1d307976dc3e5ff429a17f3e272"
    );
}

#[test]
fn another_key_is_refused() {
    let (mut a, mut b) = (socket(KEY), socket("fedcba9876543210fedcba9876543210"));
    a.send(b"vote", address(&b)).unwrap();
    let got = sealed(&b);
    assert_eq!(open(&mut b, &got, &a), Err(Refused::Unauthenticated));
}

#[test]
fn a_status_request_is_padded_only_where_it_is_decoded() {
    let [mut a, mut b] = pair();
    for encode in [codec::encode_status_request, codec::encode_details_request] {
        let mut buffer = [0; STATUS_DATAGRAM];
        let request = encode(&mut buffer, 1);
        a.send(request, address(&b)).unwrap();
        let sent = sealed(&b);
        assert_eq!(sent.len(), SAFE_DATAGRAM);
        let opened = open(&mut b, &sent, &a).unwrap().unwrap();
        assert_eq!(opened, request);
        assert_eq!(decode_request(&opened, 1), Ok(codec::Request::Status));
    }
}

#[test]
fn a_datagram_that_only_brings_a_ticket_has_no_content() {
    let [mut a, mut b] = pair();
    a.send(&[], address(&b)).unwrap();
    let got = sealed(&b);
    assert_eq!(open(&mut b, &got, &a), Ok(None));
}

#[test]
fn a_socket_without_keys_sends_and_accepts_plain_datagrams() {
    let [a, b] = [(), ()].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let to = b.local_addr().unwrap();
    drop(b);
    let mut b = ClientSocket::bind(to, None).unwrap();
    a.send_to(b"plain", to).unwrap();
    let got = sealed(&b);
    assert_eq!(got, b"plain");
    assert_eq!(open(&mut b, &got, &socket(KEY)), Ok(Some(got)));
}

/// A program may keep a client in a thread-local value, which closes its session at the end of the
/// thread. The buffers of that thread are gone then, and a panic would abort the process.
#[test]
fn a_thread_that_ends_still_encodes_seals_and_decodes() {
    use std::cell::Cell;
    use std::sync::mpsc::{Sender, channel};

    use biglock::codec::{decode_shared, encode};
    use biglock::raft::Payload;

    fn exchange() -> Payload {
        let bytes = encode(&Payload::Command("put".into()));
        let header = tickets::Header {
            kind: tickets::Kind::Datagram,
            from: Default::default(),
            to: Default::default(),
            number: 1,
            salt: Some(1),
        };
        crate::socket::with_buffer(100, |datagram| {
            seal(&Keys::new([KEY]).unwrap().ring(), header, datagram, |_| ());
        });
        decode_shared::<Payload, 100>(&bytes.into()).unwrap()
    }
    struct Closes(Sender<Payload>);
    impl Drop for Closes {
        fn drop(&mut self) {
            self.0.send(exchange()).unwrap();
        }
    }
    thread_local! {
        static CLIENT: Cell<Option<Closes>> = const { Cell::new(None) };
    }

    let (sender, at_the_end) = channel();
    let thread = std::thread::Builder::new().spawn(|| {
        CLIENT.set(Some(Closes(sender)));
        exchange()
    });
    let before = thread.unwrap().join().unwrap();
    assert_eq!(at_the_end.try_recv(), Ok(before));
}
