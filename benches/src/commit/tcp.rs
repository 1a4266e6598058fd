//! A plain TCP transport, as a baseline for the UDP transport. Messages are length-prefixed. Each
//! node opens one connection to every other node, and each connection has a reader thread.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use biglock::{Inbox, Message, NodeId, Outside, Transport, TransportError, codec};

/// The limit on the total size of the entries in one message, in bytes. A single entry may exceed
/// it.
const PAYLOAD: usize = 17 << 20;

/// One node's TCP transport.
pub struct TcpTransport {
    id: NodeId,
    listener: TcpListener,
    peers: BTreeMap<NodeId, SocketAddr>,
    links: Mutex<BTreeMap<NodeId, Arc<Mutex<TcpStream>>>>,
    accepted: Arc<Mutex<Vec<TcpStream>>>,
    stopping: Arc<AtomicBool>,
}

/// Transports for the nodes 1 to `nodes` on loopback.
///
/// # Panics
/// If the system provides no sockets.
pub fn tcp(nodes: usize) -> Vec<Arc<dyn Transport>> {
    let listen = |_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a socket");
    let listeners: Vec<TcpListener> = (0..nodes).map(listen).collect();
    let address = |listener: &TcpListener| listener.local_addr().expect("an address");
    let peers: BTreeMap<NodeId, SocketAddr> = (1..)
        .map(NodeId)
        .zip(listeners.iter().map(address))
        .collect();
    let transport = |(id, listener)| {
        Arc::new(TcpTransport {
            id: NodeId(id),
            listener,
            peers: peers.clone(),
            links: Mutex::default(),
            accepted: Arc::default(),
            stopping: Arc::default(),
        }) as Arc<dyn Transport>
    };
    (1..).zip(listeners).map(transport).collect()
}

impl TcpTransport {
    fn link(&self, to: NodeId) -> io::Result<Arc<Mutex<TcpStream>>> {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(link) = links.get(&to) {
            return Ok(link.clone());
        }
        let stream = TcpStream::connect(self.peers[&to])?;
        stream.set_nodelay(true)?;
        let link = Arc::new(Mutex::new(stream));
        links.insert(to, link.clone());
        Ok(link)
    }
}

impl Transport for TcpTransport {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        let listener = self.listener.try_clone();
        let listener = listener.map_err(|e| TransportError::new("no listener", Some(e)))?;
        let (accepted, stopping) = (self.accepted.clone(), self.stopping.clone());
        let accept = move || {
            for stream in listener.incoming() {
                if stopping.load(Ordering::SeqCst) {
                    return;
                }
                let Ok(stream) = stream else { return };
                let (Ok(copy), inbox) = (stream.try_clone(), inbox.clone()) else {
                    return;
                };
                accepted
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(copy);
                let read = move || drop(receive(stream, &inbox));
                thread::Builder::new().spawn(read).expect("a thread");
            }
        };
        thread::Builder::new().spawn(accept).expect("a thread");
        Ok(())
    }

    fn send(&self, _: &Outside, messages: &[Message]) {
        for message in messages {
            let mut bytes = vec![0; 8];
            bytes.extend(codec::encode(message));
            let length = bytes.len() as u64 - 8;
            bytes[..8].copy_from_slice(&length.to_be_bytes());
            if let Ok(link) = self.link(message.to) {
                let mut link = link.lock().unwrap_or_else(PoisonError::into_inner);
                // Ignore write errors, which occur when the cluster shuts down.
                let _ = link.write_all(&bytes);
            }
        }
    }

    fn max_payload(&self) -> usize {
        PAYLOAD
    }

    fn stop(&self, _: &Outside) {
        self.stopping.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.peers[&self.id]);
        let accepted = self.accepted.lock().unwrap_or_else(PoisonError::into_inner);
        for stream in accepted.iter() {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

fn receive(mut stream: TcpStream, inbox: &Inbox) -> io::Result<()> {
    let mut outside = Outside::claim("receiver");
    loop {
        let mut length = [0; 8];
        stream.read_exact(&mut length)?;
        let length = usize::try_from(u64::from_be_bytes(length)).map_err(io::Error::other)?;
        let mut bytes = vec![0; length];
        stream.read_exact(&mut bytes)?;
        let message = codec::decode_shared::<Message, { 64 << 20 }>(&bytes.into());
        inbox.deliver(&mut outside, message.map_err(io::Error::other)?);
    }
}
