//! Fake UDP servers and lossy relays on loopback, for tests.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A loopback UDP socket with a thread that passes each datagram to a hook. Dropping the server
/// stops the thread, and panics if the hook has panicked.
pub struct FakeServer {
    /// Where it listens.
    pub address: SocketAddr,
    is_dropped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl FakeServer {
    /// Starts a server. `hook` is called with the socket to reply on, the datagram and its source
    /// address.
    pub fn new(mut hook: impl FnMut(&UdpSocket, &[u8], SocketAddr) + Send + 'static) -> FakeServer {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = socket.local_addr().unwrap();
        let poll_interval = Duration::from_millis(20);
        socket.set_read_timeout(Some(poll_interval)).unwrap();
        let is_dropped = Arc::new(AtomicBool::new(false));
        let must_end = is_dropped.clone();
        let serve = move || {
            let mut buffer = vec![0; 1 << 16];
            while !must_end.load(Ordering::Relaxed) {
                if let Ok((length, from)) = socket.recv_from(&mut buffer) {
                    hook(&socket, &buffer[..length], from);
                }
            }
        };
        let thread = thread::Builder::new().name("fake server".into());
        FakeServer {
            address,
            is_dropped,
            thread: Some(thread.spawn(serve).unwrap()),
        }
    }

    /// Starts a relay between `server` and one client. A datagram is dropped unless `hook` forwards
    /// it. If `known_client` is `None`, the client is the most recent sender other than `server`.
    pub fn relay(
        known_client: Option<SocketAddr>,
        server: SocketAddr,
        mut hook: impl FnMut(Datagram<'_>) + Send + 'static,
    ) -> FakeServer {
        let mut client = known_client;
        FakeServer::new(move |socket, bytes, from| {
            let is_reply = from == server;
            if !is_reply && known_client.is_none() {
                client = Some(from);
            }
            let Some(client) = client.filter(|&client| is_reply || from == client) else {
                return;
            };
            hook(Datagram {
                bytes,
                is_reply,
                socket,
                client,
                server,
            });
        })
    }
}

impl Drop for FakeServer {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
        let ended = self.thread.take().unwrap().join();
        if !thread::panicking() {
            ended.unwrap();
        }
    }
}

/// A datagram that has reached a [relay](FakeServer::relay).
pub struct Datagram<'a> {
    /// Its content.
    pub bytes: &'a [u8],
    /// Whether it comes from the server.
    pub is_reply: bool,
    socket: &'a UdpSocket,
    client: SocketAddr,
    server: SocketAddr,
}

impl Datagram<'_> {
    /// Forwards the datagram unchanged.
    pub fn forward(&self) {
        self.send_on(self.bytes);
    }

    /// Sends `bytes` to the datagram's destination.
    pub fn send_on(&self, bytes: &[u8]) {
        self.send(bytes, self.is_reply);
    }

    /// Sends `bytes` back to the datagram's sender.
    pub fn send_back(&self, bytes: &[u8]) {
        self.send(bytes, !self.is_reply);
    }

    fn send(&self, bytes: &[u8], to_client: bool) {
        let to = if to_client { self.client } else { self.server };
        // Ignore errors, because the receiver may have stopped.
        let _ = self.socket.send_to(bytes, to);
    }
}
