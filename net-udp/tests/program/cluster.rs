//! A cluster of processes.

use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;

use biglock_launcher::{Ports, address_list, node_arguments};
use tempfile::TempDir;

use crate::process::{Ended, Program, biglock, run};

/// With the default timeouts, a busy machine causes elections and refused transfers.
pub const PATIENT: [&str; 2] = [
    "--election-timeout-min-ms=500",
    "--election-timeout-max-ms=1000",
];

/// A command that runs a node with durable storage, which prints its events.
pub fn node_command(id: usize, listen: &str, peers: &str, data: &Path) -> Command {
    let mut command = biglock(&[]);
    command.args(node_arguments(id, listen, peers, data));
    command.arg("--events");
    command
}

/// Nodes with durable storage, in a temporary directory.
pub struct Cluster {
    pub nodes: Vec<Program>,
    pub addresses: Vec<String>,
    pub dir: TempDir,
    _ports: Ports,
}

impl Cluster {
    /// Reserves addresses for this number of nodes.
    pub fn reserve(count: usize) -> Cluster {
        let ports = Ports::reserve(count).expect("free ports");
        Cluster {
            nodes: Vec::new(),
            addresses: ports.addresses().iter().map(ToString::to_string).collect(),
            dir: tempfile::tempdir().expect("a directory"),
            _ports: ports,
        }
    }

    /// Starts this number of nodes, and reserves an address for one more.
    pub fn start(count: usize) -> Cluster {
        let mut cluster = Cluster::reserve(count + 1);
        for id in 1..=count {
            let node = cluster.node(id, count, if count > 1 { &PATIENT } else { &[] });
            cluster.nodes.push(node);
        }
        cluster
    }

    /// Starts a node whose peers are the first `count` nodes.
    pub fn node(&self, id: usize, count: usize, args: &[&str]) -> Program {
        Program::start_node(self.command(id, &self.servers(count)).args(args))
    }

    /// A command that runs a node at its address and in its directory.
    pub fn command(&self, id: usize, peers: &str) -> Command {
        node_command(id, &self.addresses[id - 1], peers, &self.data(id))
    }

    pub fn data(&self, id: usize) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// Writes a key file that only its owner can read, and returns the flag that names it.
    pub fn key_file(&self, name: &str, text: &str) -> String {
        let (dir, path) = (self.dir.path(), self.dir.path().join(name));
        let file = tempfile::NamedTempFile::new_in(dir).expect("a file");
        std::fs::write(&file, text).expect("a file");
        file.persist(&path).expect("a file");
        format!("--key-file={}", path.display())
    }

    pub fn servers(&self, count: usize) -> String {
        address_list((1..).zip(&self.addresses[..count]))
    }

    pub fn run(&self, args: &[&str]) -> Ended {
        let servers = format!("--servers={}", self.servers(self.nodes.len()));
        run(&[args, &[&servers, "--timeout-ms=30000"]].concat())
    }

    /// Runs a command that must succeed with this output.
    pub fn expect(&self, args: &[&str], expected: &str) {
        let ended = self.run(args);
        ended.succeeded();
        assert_eq!(ended.stdout, expected, "{args:?}");
        assert_eq!(ended.stderr, "", "{args:?}");
    }
}

/// Nodes that receive datagrams and never answer, like nodes that hang.
pub struct Silent {
    /// The nodes, as `--peers` expects them.
    pub peers: String,
    /// Held, so that no other program receives the datagrams.
    _sockets: Vec<UdpSocket>,
}

impl Silent {
    pub fn nodes(ids: &[u64]) -> Silent {
        let (mut peers, mut sockets) = (Vec::new(), Vec::new());
        for id in ids {
            let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
            let address = socket.local_addr().expect("an address");
            peers.push((id, address));
            sockets.push(socket);
        }
        Silent {
            peers: address_list(peers),
            _sockets: sockets,
        }
    }
}
