use std::net::Ipv4Addr;
use std::time::Duration;

use super::batch::BATCH_BUFFER;
use super::*;

/// A socket of a test, which waits only if the test fails.
fn bind(address: &str) -> Socket {
    let socket = Socket::bind(address.parse().unwrap()).unwrap();
    let timeout = Some(Duration::from_secs(20));
    socket.udp.set_read_timeout(timeout).unwrap();
    socket.with_reply_addresses()
}

fn port(socket: &Socket) -> u16 {
    socket.udp.local_addr().unwrap().port()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_reply_leaves_from_the_address_that_was_asked() {
    let has_ipv6 = UdpSocket::bind("[::1]:0").is_ok();
    let listens = ["0.0.0.0:0", "[::]:0"];
    for listen in &listens[..1 + usize::from(has_ipv6)] {
        let server = bind(listen);
        let mut asked: Vec<IpAddr> = vec![[127, 0, 0, 2].into(), Ipv4Addr::LOCALHOST.into()];
        if server.is_ipv6 {
            asked.push(std::net::Ipv6Addr::LOCALHOST.into());
        }
        for wait in [true, false] {
            for ip in &asked {
                let client = bind(if ip.is_ipv4() {
                    "127.0.0.1:0"
                } else {
                    "[::1]:0"
                });
                let to = SocketAddr::from((*ip, port(&server)));
                client.send(b"question", to, None).unwrap();
                let mut buffer = [0; 100];
                let (length, source, own) = if wait {
                    server.receive(&mut buffer, false).unwrap()
                } else {
                    (0..100_000_000)
                        .find_map(|_| server.receive_now(&mut buffer))
                        .unwrap()
                };
                let from = client.udp.local_addr().unwrap();
                assert_eq!((length, source), (8, from), "{listen} at {ip}");
                server.send(b"answer", from, own).unwrap();
                assert_eq!(client.receive(&mut buffer, false).unwrap(), (6, to, None));
            }
        }
    }
}

#[test]
fn a_socket_gets_the_first_preferred_port_that_is_free() {
    let (any, other) = ((Ipv4Addr::LOCALHOST, 0).into(), bind("127.0.0.1:0"));
    let taken = port(&other);
    // Another test may take a port that was free a moment ago.
    let mut last = taken;
    let free = (0..100).map(|_| port(&bind("127.0.0.1:0")));
    let ports = [taken].into_iter().chain(free).inspect(|&port| last = port);
    assert_eq!(port(&Socket::bind_preferring(any, ports).unwrap()), last);
    assert_ne!(last, taken);

    let without_choice = Socket::bind_preferring(any, [taken].into_iter()).unwrap();
    assert_ne!(port(&without_choice), taken);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_batch_arrives_as_its_datagrams_from_the_address_that_was_asked() {
    let mut ways = vec![
        ("127.0.0.1:0", "127.0.0.1", "127.0.0.1:0"),
        ("0.0.0.0:0", "127.0.0.2", "0.0.0.0:0"),
    ];
    if UdpSocket::bind("[::1]:0").is_ok() {
        ways.extend(["127.0.0.2", "::1"].map(|asked| ("[::]:0", asked, "[::]:0")));
    }
    let stride = 1200;
    let bytes = &Vec::from_iter((1..batch::batch_len(stride) * stride).map(|at| (at % 251) as u8));
    let (batch, buffer) = (Batch { bytes, stride }, &mut vec![0; BATCH_BUFFER]);
    for (listen, asked, client) in ways {
        for joins in [true, false] {
            let server = bind(listen).with_offload(true);
            if !server.has_offload {
                return println!("skipped: this kernel has no offload for UDP");
            }
            let client = bind(client).with_offload(joins);
            let asked = SocketAddr::new(asked.parse().unwrap(), port(&server));
            client.send(b"question", asked, None).unwrap();
            let ((_, to, own), _) = server.receive_batch(buffer, false).unwrap();
            server.send_batch(batch, to, own).unwrap();
            for expected in bytes.chunks(if joins { bytes.len() } else { stride }) {
                let ((length, from, _), each) = client.receive_batch(buffer, false).unwrap();
                assert_eq!((from, each), (asked, stride.min(length)), "{listen}");
                assert!(buffer[..length] == *expected, "{listen}");
            }
            assert_eq!(client.send_batch(batch, asked, None).is_ok(), joins);
        }
    }
}
