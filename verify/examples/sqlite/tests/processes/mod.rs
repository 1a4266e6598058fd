//! Runs nodes as child processes, using the `notes` binary.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use biglock::NodeId;
use biglock_udp::{Client, ClientConfig, Keys};

/// The key file of all tests. The first test that needs it creates it.
fn key_file() -> &'static str {
    let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/notes.keys");
    Keys::create(file).or_else(|_| Keys::read(file)).unwrap();
    file
}

/// A running node. Dropping it kills the process.
pub struct Process(pub Child);

impl Process {
    /// Runs `notes VERB` as node `id`, and waits until the node has started. A new node is created
    /// first.
    pub fn start(
        verb: &str,
        nodes: &[SocketAddr],
        id: usize,
        dir: &Path,
        snapshot_after_bytes: usize,
    ) -> Process {
        if !dir.join("log").exists() {
            let mut init = Command::new(env!("CARGO_BIN_EXE_notes"));
            let status = init.args(["init", &id.to_string()]).arg(dir).status();
            assert!(status.unwrap().success(), "node {id} is not created");
        }
        let nodes: Vec<String> = nodes.iter().map(SocketAddr::to_string).collect();
        let child = Command::new(env!("CARGO_BIN_EXE_notes"))
            .args([verb, &nodes.join(","), &id.to_string()])
            .arg(dir)
            .env("NOTES_KEYS", key_file())
            .env("SNAPSHOT_AFTER_BYTES", snapshot_after_bytes.to_string())
            .stdout(Stdio::piped())
            .spawn();
        let mut process = Process(child.unwrap());
        let (output, mut line) = (process.0.stdout.take().unwrap(), String::new());
        BufReader::new(output).read_line(&mut line).unwrap();
        assert!(line.contains("continues"), "node {id} does not start");
        process
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Finds `count` unused loopback addresses. Their ports are below the ephemeral range, so that the
/// kernel cannot give a killed node's port to a client before the node restarts.
pub fn free_addresses(count: usize) -> Vec<SocketAddr> {
    let ports = fastrand::u16(20_000..30_000)..32_000;
    let sockets = ports.filter_map(|port| UdpSocket::bind(("127.0.0.1", port)).ok());
    let addresses = sockets.map(|socket| socket.local_addr().unwrap());
    addresses.take(count).collect()
}

/// Creates a client that is given only the addresses of the nodes in `ids`.
pub fn client(nodes: &[SocketAddr], ids: impl IntoIterator<Item = usize>) -> Client {
    let servers = ids.into_iter().map(|id| (NodeId(id as u64), nodes[id - 1]));
    let mut config = ClientConfig::new(1, servers);
    (config.timeout, config.patience) = (Duration::from_secs(120), Duration::from_secs(600));
    config.keys = Some(Keys::read(key_file()).unwrap());
    Client::connect(config).unwrap()
}
