//! The shipped client, and a whole node that serves it. Time passes only while the client waits,
//! and the work of the node takes none.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use biglock::raft::LongMessages;
use biglock::{
    Clock, Config, Inbox, MemoryStorage, Message, Node, NodeId, Outside, Transport, TransportError,
};
use biglock_doubles::{manual_time, watchdog};
use biglock_site::host::{Host, Socket};
use biglock_udp::codec::MAX_LONG;
use biglock_udp::internals::{
    Batch, CLIENT_RECEIVE_BUFFER, ClientDatagrams, ClientSystem, Datagrams, HostLookups, Received,
};
use biglock_udp::{Client, ClientConfig, NodeAddress, UdpConfig};

use super::network::{Network, Uplink, address};

const NODE: usize = 0;
const CLIENT: usize = 1;

pub struct Site {
    pub network: Network,
    node: Node,
    pub host: Host,
    pub client: Socket,
}

#[derive(Clone)]
pub struct Service(Arc<Mutex<Site>>);

/// The transport of a node without peers. It only passes the inbox on.
struct InboxTaker(mpsc::Sender<Inbox>);

impl Service {
    pub fn with_client(link: Uplink, offload: bool) -> (Service, Client) {
        let (mut config, (taker, inbox)) = (Config::new(1, [1]), mpsc::channel());
        (config.clock, config.seed) = (Clock::manual(), Some(1));
        let node = watchdog::start_node(config, MemoryStorage::new(), InboxTaker(taker), ());
        let (node, network) = (node.unwrap(), Network::new(link));
        manual_time::tick(&node, 1000);
        let (mut config, clock) = (UdpConfig::new(NodeId(1), 1, address(NODE)), network.clock());
        config.offload = offload;
        let service = Service(Arc::new(Mutex::new(Site {
            host: Host::new(config, inbox.recv().unwrap(), clock.clone(), 1),
            network,
            node,
            client: Socket::new(offload),
        })));
        let system = ClientSystem::with_one_socket(service.clone(), (address(CLIENT), 1), clock);
        let mut config = ClientConfig::new(1, [(NodeId(1), address(NODE))]);
        config.insecure = true;
        config.offload = offload;
        (service, Client::over(config, system).unwrap())
    }

    pub fn site(&self) -> MutexGuard<'_, Site> {
        // A client also sends when a panic drops it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Site {
    /// Lets this time pass, unless something arrives at the client.
    pub fn run_for(&mut self, time: Duration) {
        let until = self.network.now() + time;
        loop {
            let due = self.host.run_sender(self.network.now());
            for (from, socket) in [(CLIENT, &self.client), (NODE, &self.host.socket)] {
                for parcel in socket.take_sent() {
                    self.network.send(from, parcel);
                }
            }
            match self.network.advance(due.min(until)) {
                Some((CLIENT, parcel)) => return self.client.arrive(parcel),
                Some((_, parcel)) => {
                    self.host.receive(parcel);
                    manual_time::settle(&self.node);
                }
                None if until <= due => return,
                None => {}
            }
        }
    }
}

impl Datagrams for Service {
    fn send(&self, bytes: &[u8], to: SocketAddr, own: Option<IpAddr>) -> io::Result<()> {
        self.site().client.send(bytes, to, own)
    }

    fn send_batch(&self, batch: Batch<'_>, to: SocketAddr, own: Option<IpAddr>) -> io::Result<()> {
        self.site().client.send_batch(batch, to, own)
    }

    fn receive(&self, _: &mut [u8], _: bool) -> io::Result<Received> {
        panic!("the client waits without a timeout");
    }

    fn receive_now(&self, buffer: &mut [u8]) -> Option<Received> {
        self.site().client.receive_now(buffer)
    }

    fn receive_batch_now(&self, buffer: &mut [u8]) -> Option<(Received, usize)> {
        self.site().client.receive_batch_now(buffer)
    }

    fn is_congested(&self) -> bool {
        self.site().client.is_congested()
    }

    fn receive_buffer(&self) -> usize {
        // Linux doubles it.
        2 * CLIENT_RECEIVE_BUFFER
    }
}

impl ClientDatagrams for Service {
    fn receive_within(&self, buffer: &mut [u8], wait: Duration) -> io::Result<Received> {
        Ok(self.receive_batch_within(buffer, wait)?.0)
    }

    fn receive_batch_within(
        &self,
        buffer: &mut [u8],
        wait: Duration,
    ) -> io::Result<(Received, usize)> {
        self.site().client.faults.lock().unwrap().on_receive()?;
        let received = self.receive_batch_now(buffer).or_else(|| {
            self.site().run_for(wait);
            self.receive_batch_now(buffer)
        });
        received.ok_or(io::ErrorKind::TimedOut.into())
    }

    fn next_closed_port(&self) -> Option<SocketAddr> {
        None
    }
}

impl HostLookups for Service {
    fn begin(&self, name: &NodeAddress) {
        panic!("the client looks up {name}");
    }

    fn next(&self, _: Duration) -> Option<(NodeAddress, io::Result<Vec<SocketAddr>>)> {
        None
    }
}

impl Transport for InboxTaker {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        self.0.send(inbox).unwrap();
        Ok(())
    }

    fn send(&self, _: &Outside, _: &[Message]) {}

    fn max_payload(&self) -> usize {
        MAX_LONG
    }

    fn long_messages(&self) -> Option<LongMessages> {
        Some(LongMessages::new(MAX_LONG, MAX_LONG))
    }

    fn stop(&self, _: &Outside) {}
}
