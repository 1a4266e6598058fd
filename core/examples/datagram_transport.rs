//! A transport that sends each message as one datagram, to any of its `peers`, member or not.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use biglock::contract::check_transport;
use biglock::{Inbox, Message, NodeId, Outside, Transport, TransportError, codec};

const LONGEST: usize = 8192;

struct Datagrams {
    socket: Arc<UdpSocket>,
    peers: BTreeMap<NodeId, SocketAddr>,
    stopping: Arc<AtomicBool>,
    receiver: Mutex<Option<JoinHandle<()>>>,
}

impl Transport for Datagrams {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        let failed = |why| TransportError::new("cannot start to receive", Some(why));
        self.socket
            .set_read_timeout(Some(Duration::from_millis(100)))
            .map_err(failed)?;
        let (socket, stopping) = (self.socket.clone(), self.stopping.clone());
        let thread = thread::Builder::new().spawn(move || {
            let (mut outside, mut buffer) = (Outside::claim("receiver"), [0; LONGEST]);
            while !stopping.load(Ordering::Relaxed) {
                let Ok(length) = socket.recv(&mut buffer) else {
                    continue;
                };
                // The limit prevents that a wrong length allocates gigabytes.
                if let Ok(message) = codec::decode_within::<_, LONGEST>(&buffer[..length]) {
                    inbox.deliver(&mut outside, message);
                }
            }
        });
        *self.receiver.lock().unwrap() = Some(thread.map_err(failed)?);
        Ok(())
    }

    fn send(&self, _: &Outside, messages: &[Message]) {
        for message in messages {
            if let Some(address) = self.peers.get(&message.to) {
                let _ = self.socket.send_to(&codec::encode(message), address);
            }
        }
    }

    fn max_payload(&self) -> usize {
        LONGEST - 1024
    }

    fn stop(&self, _: &Outside) {
        self.stopping.store(true, Ordering::Relaxed);
        let receiver = self.receiver.lock().unwrap().take();
        if let Some(thread) = receiver.filter(|own| own.thread().id() != thread::current().id()) {
            let _ = thread.join();
        }
    }
}

// In your program, this is a `#[test]`.
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let bind = || UdpSocket::bind("127.0.0.1:0");
    let sockets = [bind()?, bind()?, bind()?];
    let mut peers = BTreeMap::new();
    for (id, socket) in (1..).zip(&sockets) {
        peers.insert(NodeId(id), socket.local_addr()?);
    }
    let transports = sockets.map(|socket| Datagrams {
        socket: socket.into(),
        peers: peers.clone(),
        stopping: Arc::default(),
        receiver: Mutex::default(),
    });
    check_transport(transports, Duration::from_secs(30))?;
    Ok(())
}
