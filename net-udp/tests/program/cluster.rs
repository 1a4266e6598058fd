//! A cluster of processes.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use tempfile::TempDir;

use crate::process::{Ended, Program, biglock, run};

/// The ports of the nodes. No system assigns them to a socket that asks for any port, so they stay
/// free until their node starts, and while it restarts.
const PORTS: Range<u16> = 20_000..30_000;

/// With the default timeouts, a busy machine causes elections and refused transfers.
pub const PATIENT: [&str; 2] = [
    "--election-timeout-min-ms=500",
    "--election-timeout-max-ms=1000",
];

/// Finds a free UDP port. A listener on the TCP port with the same number keeps other tests from
/// choosing it, also those of another process.
fn reserve_port() -> TcpListener {
    static TRIED: AtomicUsize = AtomicUsize::new(0);
    let reserve = |_| {
        let next = std::process::id() as usize * 499 + TRIED.fetch_add(1, Ordering::Relaxed);
        let port = PORTS.start + (next % PORTS.len()) as u16;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        Some(listener)
    };
    PORTS.into_iter().find_map(reserve).expect("a free port")
}

/// Nodes with durable storage, in a temporary folder.
pub struct Cluster {
    pub nodes: Vec<Program>,
    pub addresses: Vec<String>,
    pub folder: TempDir,
    _reserved: Vec<TcpListener>,
}

impl Cluster {
    /// Reserves addresses for this number of nodes.
    pub fn reserve(count: usize) -> Cluster {
        let reserved = Vec::from_iter((0..count).map(|_| reserve_port()));
        let address = |port: &TcpListener| port.local_addr().expect("an address").to_string();
        Cluster {
            nodes: Vec::new(),
            addresses: reserved.iter().map(address).collect(),
            folder: tempfile::tempdir().expect("a folder"),
            _reserved: reserved,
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
        let mut command = biglock(&["node", "--events"]);
        command
            .arg(format!("--id={id}"))
            .arg(format!("--listen={}", self.addresses[id - 1]))
            .arg(format!("--peers={}", self.servers(count)))
            .arg("--data")
            .arg(self.folder.path().join(id.to_string()))
            .args(args);
        let node = Program::start(&mut command);
        node.line(&["started"]);
        node
    }

    pub fn servers(&self, count: usize) -> String {
        let named = (1..).zip(&self.addresses[..count]);
        let named: Vec<String> = named.map(|(id, at)| format!("{id}={at}")).collect();
        named.join(",")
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
            peers.push(format!("{id}={address}"));
            sockets.push(socket);
        }
        Silent {
            peers: peers.join(","),
            _sockets: sockets,
        }
    }
}
