//! Puts each node in its own network namespace, connected to the clients by a bridge. Loopback
//! would be unrealistic, because Biglock uses far larger datagrams there than it can between
//! machines.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use biglock_launcher::{Namespace, Process};
use rustix::process::geteuid;

use super::{Result, nodes};

const MTU: usize = 1500;
const CLIENTS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 100);

pub(super) enum Network {
    Loopback,
    /// One network namespace per node.
    Namespaces(Vec<Namespace>),
}

/// Re-executes this benchmark in a new network namespace, adding the arguments `--inside PROGRAM`.
/// Like `exec`, it returns only on failure, for example if the system forbids namespaces. The
/// returned string says why.
pub(super) fn restart_inside(program: &Path) -> String {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args((!geteuid().is_root()).then_some("--map-root-user"));
        command.args(["--net", "--"]);
        command
    };
    let links = "ip link add type veth && ip link add type bridge";
    match (
        unshare().args(["sh", "-c", links]).output(),
        std::env::current_exe(),
    ) {
        (Err(why), _) => format!("cannot start `unshare`: {why}"),
        (_, Err(why)) => format!("cannot find this program: {why}"),
        (Ok(trial), _) if !trial.status.success() => {
            String::from_utf8_lossy(&trial.stderr).trim().into()
        }
        (Ok(_), Ok(this)) => {
            let mut again = unshare();
            again.arg(this).arg("--inside").arg(program);
            again.args(std::env::args_os().skip(1)).exec().to_string()
        }
    }
}

impl Network {
    /// Creates a network namespace for each node and one for the clients. The calling thread enters
    /// the clients' namespace, so the threads that it spawns later run there too.
    pub(super) fn of_namespaces() -> Result<Network> {
        let clients = Namespace::create(|_| Ok(()))?;
        clients.configure(&format!(
            "link set lo up\n\
             link add switch mtu {MTU} up type bridge\n\
             address add {CLIENTS}/24 dev switch\n"
        ))?;
        clients.enter()?;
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
        let machines: Result<_> = (0..nodes::COUNT).map(machine).collect();
        machines.map(Network::Namespaces)
    }

    /// Returns each node's address on this network, reusing the port of the node's `reserved`
    /// loopback address.
    pub(super) fn addresses(&self, reserved: &[SocketAddr]) -> Vec<SocketAddr> {
        let address = |(node, at): (usize, &SocketAddr)| match self {
            Network::Loopback => *at,
            Network::Namespaces(_) => (ip_of(node), at.port()).into(),
        };
        reserved.iter().enumerate().map(address).collect()
    }

    pub(super) fn start(&self, node: usize, command: &mut Command) -> Result<Process> {
        Ok(match self {
            Network::Loopback => Process::start(command)?,
            Network::Namespaces(all) => all[node].visit(|| Process::start(command))??,
        })
    }

    pub(super) fn description(&self) -> String {
        match self {
            Network::Loopback => "on loopback".into(),
            Network::Namespaces(_) => format!("between network namespaces, MTU {MTU}"),
        }
    }
}

fn ip_of(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, node as u8 + 1)
}
