//! Puts each node in its own network namespace, connected to the clients by a bridge. On loopback,
//! Biglock uses far larger datagrams than it can between machines, and a machine cannot be cut off.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use biglock_launcher::Namespace;

const MTU: usize = 1500;
const CLIENTS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 100);

/// How the error of [`check_namespaces`] begins.
pub(crate) const NO_NAMESPACES: &str = "no network namespaces";

/// Where the nodes of a cluster run.
pub enum Hosts {
    /// In this process's network namespace.
    Loopback,
    /// In one network namespace each.
    Namespaces(Vec<Namespace>),
}

/// Checks that `unshare` with these flags can create namespaces and links.
fn try_namespaces(flags: &[&str]) -> Result<(), String> {
    let links = "ip link add type veth && ip link add type bridge";
    let mut command = Command::new("unshare");
    match command
        .args(flags)
        .args(["--net", "sh", "-c", links])
        .output()
    {
        Err(why) => Err(format!("cannot start `unshare`: {why}")),
        Ok(trial) if trial.status.success() => Ok(()),
        Ok(trial) => Err(String::from_utf8_lossy(&trial.stderr).trim().into()),
    }
}

/// Checks that this process can create network namespaces.
///
/// # Errors
/// Why it cannot.
pub fn check_namespaces() -> Result<(), String> {
    try_namespaces(&[]).map_err(|why| format!("{NO_NAMESPACES}: {why}; run as root on Linux"))
}

/// If this process can create network namespaces only in a user namespace, executes it again in
/// one. So call this before the process has any effect.
pub fn gain_namespaces() {
    #[cfg(target_os = "linux")]
    if !rustix::process::geteuid().is_root()
        && try_namespaces(&["--map-root-user"]).is_ok()
        && let Ok(this) = std::env::current_exe()
    {
        let mut again = Command::new("unshare");
        again.args(["--map-root-user", "--"]).arg(this);
        // If this fails, `check_namespaces` reports the consequence.
        let _ = std::os::unix::process::CommandExt::exec(again.args(std::env::args_os().skip(1)));
    }
}

impl Hosts {
    /// Creates a network namespace for each node and one for the clients. The calling thread enters
    /// the clients' namespace for good, so the threads that it spawns later run there too.
    ///
    /// # Errors
    /// If the system does not allow that.
    pub fn of_namespaces(nodes: usize) -> io::Result<Hosts> {
        let clients = Namespace::create(|_| Ok(()))?;
        clients.enter()?;
        clients.configure(&format!(
            "link set lo up\n\
             link add switch mtu {MTU} up type bridge\n\
             address add {CLIENTS}/24 dev switch\n"
        ))?;
        let machine = |node| {
            let machine = Namespace::create(|machine| {
                clients.configure(&format!(
                    "link add cable{node} type veth peer name eth0 netns {machine}\n\
                     link set cable{node} mtu {MTU} master switch up\n"
                ))
            })?;
            machine.configure(&format!(
                "link set lo up\n\
                 address add {}/24 dev eth0\n\
                 link set eth0 mtu {MTU} up\n",
                ip_of(node)
            ))?;
            Ok(machine)
        };
        let machines: io::Result<_> = (0..nodes).map(machine).collect();
        machines.map(Hosts::Namespaces)
    }

    /// Plugs a node's cable into the bridge, or pulls it. No machine notices a change of its link.
    pub(crate) fn connect(node: usize, is_connected: bool) -> Result<(), String> {
        let master = if is_connected {
            "master switch"
        } else {
            "nomaster"
        };
        let command = format!("link set cable{node} {master}\n");
        let done = Namespace::current().and_then(|clients| clients.configure(&command));
        done.map_err(|why| why.to_string())
    }

    /// Returns a node's address, which has the port of its `reserved` loopback address.
    pub(crate) fn address(&self, node: usize, reserved: SocketAddr) -> SocketAddr {
        match self {
            Hosts::Loopback => reserved,
            Hosts::Namespaces(_) => (ip_of(node), reserved.port()).into(),
        }
    }

    /// Returns each node's address, given their `reserved` loopback addresses.
    pub fn addresses(&self, reserved: &[SocketAddr]) -> Vec<SocketAddr> {
        let address = |(node, at): (usize, &SocketAddr)| self.address(node, *at);
        reserved.iter().enumerate().map(address).collect()
    }

    /// Runs `work` on a node's host. A process that it starts stays there.
    ///
    /// # Panics
    /// If this thread cannot enter the namespace that it has created.
    pub fn visit<T>(&self, node: usize, work: impl FnOnce() -> T) -> T {
        match self {
            Hosts::Loopback => work(),
            Hosts::Namespaces(all) => all[node].visit(work).expect("a namespace of this process"),
        }
    }

    /// Completes the sentence "The nodes communicate".
    pub fn description(&self) -> String {
        match self {
            Hosts::Loopback => "on loopback".into(),
            Hosts::Namespaces(_) => format!("between network namespaces, MTU {MTU}"),
        }
    }
}

fn ip_of(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, node as u8 + 1)
}
