//! The virtual hosts of the test. Each is a network namespace, connected by a veth pair to a second
//! namespace. In that second namespace, the [relay](super::wire) owns the addresses of all other
//! hosts. A node thus sends to and receives from its peers' real addresses, although all traffic
//! passes through the relay.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};

use biglock_launcher::Namespace;

/// The port on which every node listens.
pub const NODE_PORT: u16 = 7000;

/// The highest node ID.
pub const LAST_NODE: u8 = 40;

/// Identifies a virtual host by the last octet of its IP address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostId(pub u8);

impl HostId {
    /// The machines on which clients run.
    pub const CLIENTS: [HostId; 2] = [HostId(101), HostId(102)];
    /// The machine of the test itself. Its links have no faults.
    pub const CONTROL: HostId = HostId(200);

    /// The address.
    pub fn ip(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, self.0)
    }

    /// The address of the node on this machine.
    pub fn node(self) -> SocketAddrV4 {
        SocketAddrV4::new(self.ip(), NODE_PORT)
    }

    /// The machine with this address.
    pub fn of(address: SocketAddrV4) -> HostId {
        HostId(address.ip().octets()[3])
    }

    fn all() -> impl Iterator<Item = HostId> {
        let nodes = (1..=LAST_NODE).map(HostId);
        nodes
            .chain(HostId::CLIENTS)
            .chain(std::iter::once(HostId::CONTROL))
    }
}

impl fmt::Debug for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// One machine.
pub struct Host {
    /// The network namespace in which the host's processes run.
    pub inside: Namespace,
    /// The namespace at the other end of the host's veth pair, where the relay binds its sockets.
    pub cable: Namespace,
}

impl Host {
    /// Creates a machine.
    pub fn new(id: HostId) -> anyhow::Result<Host> {
        let inside = Namespace::create(|_| Ok(()))?;
        let cable = Namespace::create(|cable| {
            inside.configure(&format!(
                "link set lo up\n\
                 link add eth0 type veth peer name cable netns {cable}\n\
                 address add {}/24 dev eth0\n\
                 link set eth0 up\n",
                id.ip()
            ))
        })?;
        let others = HostId::all().filter(|other| *other != id);
        // Use /32 addresses, so that each can be removed separately. Removing the primary address
        // of a shared subnet would remove the others too.
        let others = others.map(|other| format!("address add {}/32 dev cable\n", other.ip()));
        cable.configure(&format!(
            "link set cable up\n{}route add {}/32 dev cable\n",
            others.collect::<String>(),
            id.ip()
        ))?;
        Ok(Host { inside, cable })
    }

    /// Makes the host `other` appear powered on or off to this host. A host that is off does not
    /// answer ARP requests, so the sender's kernel queues outgoing datagrams and then reports an
    /// error.
    pub fn set_power_of(&self, other: HostId, is_on: bool) -> anyhow::Result<()> {
        let address = format!("address replace {}/32 dev cable\n", other.ip());
        if is_on {
            return Ok(self.cable.configure(&address)?);
        }
        self.cable
            .configure(&address.replace("replace", "delete"))?;
        // Flush the cached ARP entry, as if it had expired.
        let flush = format!("neighbour flush to {} dev eth0\n", other.ip());
        Ok(self.inside.configure(&flush)?)
    }
}
