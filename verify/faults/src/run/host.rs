//! The machines of the test. Each is a network namespace with one interface, whose cable ends in a
//! second namespace. There, the [wire](super::wire) has the addresses of all other hosts, so a node
//! sends to the real addresses of its peers and sees them as the senders.
//!
//! The namespaces have no names. They end when the last process and the last open file that refer
//! to them are gone.

use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The port on which every node listens.
pub const NODE_PORT: u16 = 7000;

/// The highest number of a node.
pub const LAST_NODE: u8 = 40;

/// A machine of the test, by the last number of its address.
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

/// A network namespace. It exists as long as this file is open.
#[derive(Debug)]
pub struct Namespace(File);

/// One machine.
pub struct Host {
    /// Where its processes run.
    pub inside: Namespace,
    /// The other end of its cable.
    pub cable: Namespace,
}

impl Host {
    /// Creates a machine.
    pub fn new(id: HostId) -> anyhow::Result<Host> {
        let (inside, mut first) = Namespace::create()?;
        let (cable, mut second) = Namespace::create()?;
        inside.configure(&format!(
            "link set lo up\n\
             link add eth0 type veth peer name cable netns {}\n\
             address add {}/24 dev eth0\n\
             link set eth0 up\n",
            second.id(),
            id.ip()
        ))?;
        let others = HostId::all().filter(|other| *other != id);
        // Without a common subnet, each address can be removed on its own.
        let others = others.map(|other| format!("address add {}/32 dev cable\n", other.ip()));
        cable.configure(&format!(
            "link set cable up\n{}route add {}/32 dev cable\n",
            others.collect::<String>(),
            id.ip()
        ))?;
        for holder in [&mut first, &mut second] {
            drop(holder.stdin.take());
            holder.wait()?;
        }
        Ok(Host { inside, cable })
    }

    /// Lets another machine answer the ARP requests of this one, or not. Without an answer, the
    /// datagrams for it wait in the kernel of this machine, and then cause an error.
    pub fn set_power_of(&self, other: HostId, is_on: bool) -> anyhow::Result<()> {
        let address = format!("address replace {}/32 dev cable\n", other.ip());
        if is_on {
            return self.cable.configure(&address);
        }
        self.cable
            .configure(&address.replace("replace", "delete"))?;
        // As if the entry had expired.
        let flush = format!("neighbour flush to {} dev eth0\n", other.ip());
        self.inside.configure(&flush)
    }
}

impl Namespace {
    /// Creates a namespace, and a process in it that ends with its standard input. Afterwards, the
    /// open file keeps the namespace.
    fn create() -> anyhow::Result<(Namespace, Child)> {
        let mut holder = Command::new("unshare")
            .args(["--net", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        // `cat` repeats the line as soon as it runs in the new namespace.
        let stdin = holder.stdin.as_mut().context("no pipe to write to")?;
        writeln!(stdin, "ready")?;
        let stdout = holder.stdout.take().context("no pipe to read")?;
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line)?;
        ensure!(line == "ready\n", "cannot create a network namespace");
        let file = File::open(format!("/proc/{}/ns/net", holder.id()))?;
        Ok((Namespace(file), holder))
    }

    /// Another handle to the same namespace.
    pub fn try_clone(&self) -> anyhow::Result<Namespace> {
        Ok(Namespace(self.0.try_clone()?))
    }

    /// Runs commands of `ip` in this namespace.
    fn configure(&self, commands: &str) -> anyhow::Result<()> {
        let spawn = || {
            let mut ip = Command::new("ip");
            ip.args(["-batch", "-"]).stdin(Stdio::piped()).spawn()
        };
        let mut ip = self.visit(spawn)?.context("cannot start `ip`")?;
        let mut stdin = ip.stdin.take().context("no pipe to write to")?;
        stdin.write_all(commands.as_bytes())?;
        drop(stdin);
        ensure!(
            ip.wait()?.success(),
            "cannot configure a network namespace; the kernel needs `veth`:\n{commands}"
        );
        Ok(())
    }

    /// Moves this thread into the namespace for good.
    pub fn enter(&self) -> anyhow::Result<()> {
        move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))
            .context("cannot enter a network namespace")
    }

    /// Runs `work` in the namespace. Processes that it starts and sockets that it opens stay there.
    pub fn visit<T>(&self, work: impl FnOnce() -> T) -> anyhow::Result<T> {
        let home = Namespace(File::open("/proc/thread-self/ns/net")?);
        self.enter()?;
        let result = work();
        home.enter()?;
        Ok(result)
    }
}
