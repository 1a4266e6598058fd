//! A minimal UDP transport for a `Node`: one thread blocks on a socket, and each message is one
//! datagram.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use biglock::{Inbox, Message, NodeId, Outside, Transport, TransportError, codec};
use parking_lot::Mutex;

/// The buffer size in bytes. This transport is used only for elections, whose messages all fit.
const MAX_DATAGRAM: usize = 2048;

/// Binds one loopback socket per node. Returns the sockets, and their addresses by node ID.
pub(super) fn bind(nodes: usize) -> (Vec<UdpSocket>, BTreeMap<NodeId, SocketAddr>) {
    let bind = |_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a socket");
    let sockets: Vec<UdpSocket> = (0..nodes).map(bind).collect();
    let address = |socket: &UdpSocket| socket.local_addr().expect("an address");
    let addresses = (1..).map(NodeId).zip(sockets.iter().map(address)).collect();
    (sockets, addresses)
}

/// One transport per node, connected to each other.
pub fn transports(nodes: usize) -> Vec<Arc<dyn Transport>> {
    let (sockets, addresses) = bind(nodes);
    let transport = |socket| -> Arc<dyn Transport> {
        Arc::new(BareSocket {
            socket: Arc::new(socket),
            addresses: addresses.clone(),
            receiver: Mutex::new(None),
        })
    };
    sockets.into_iter().map(transport).collect()
}

struct BareSocket {
    socket: Arc<UdpSocket>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    receiver: Mutex<Option<JoinHandle<()>>>,
}

impl Transport for BareSocket {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        let socket = self.socket.clone();
        let receive = move || {
            let (mut outside, mut buffer) = (Outside::claim("receiver"), [0; MAX_DATAGRAM]);
            // An empty datagram ends the thread.
            while let length @ 1.. = socket.recv(&mut buffer).expect("a datagram") {
                let message = codec::decode(&buffer[..length]).expect("a message");
                inbox.deliver(&mut outside, message);
            }
        };
        let thread = Builder::new().name("receiver".into()).spawn(receive);
        *self.receiver.lock() = Some(thread.expect("a thread"));
        Ok(())
    }

    fn send(&self, _: &Outside, messages: &[Message]) {
        let mut buffer = [0; MAX_DATAGRAM];
        for message in messages {
            let length = codec::encode_into(message, &mut buffer).expect("a short message");
            let to = self.addresses[&message.to];
            let sent = self.socket.send_to(&buffer[..length], to);
            sent.expect("a socket that sends");
        }
    }

    fn max_payload(&self) -> usize {
        MAX_DATAGRAM / 2
    }

    fn stop(&self, _: &Outside) {
        let own = self.socket.local_addr().expect("an address");
        self.socket.send_to(&[], own).expect("a socket that sends");
        if let Some(receiver) = self.receiver.lock().take() {
            let _ = receiver.join();
        }
    }
}
