//! A replicated state machine over UDP: three nodes, a client, and a leader that stops.
//!
//! `cargo run -p biglock-udp --example kv_udp`

use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;

use biglock::typed::{Command, Queryable, State, Typed, TypedNode};
use biglock::{Applied, Config, MemoryStorage, NodeId};
use biglock_udp::{ClientConfig, Keys, TypedClient, UdpConfig, UdpTransport, typed_reader};
use serde::{Deserialize, Serialize};

/// The cluster number, which separates clusters that share a network.
const CLUSTER: u64 = 1;

/// The state: the number of votes for each name.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Votes(BTreeMap<String, u64>);

/// The command: a vote for this name.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Vote(String);

impl Command for Vote {
    /// The new number of votes.
    type Reply = u64;
}

impl State for Votes {
    type Command = Vote;

    fn apply(&mut self, _: Applied, Vote(name): Vote) -> u64 {
        let count = self.0.entry(name).or_default();
        *count += 1;
        *count
    }
}

/// The query: the number of votes for this name.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Count(String);

impl Queryable for Votes {
    type Query = Count;
    type Answer = u64;

    fn query(&self, Count(name): Count) -> u64 {
        self.0.get(&name).copied().unwrap_or(0)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    // With `RUST_LOG=biglock=debug`, the nodes print elections, votes and entries.
    if std::env::var_os("RUST_LOG").is_some() {
        tracing_subscriber::fmt::init();
    }
    // In a real cluster, each node is a separate process, which reads a key file and is configured
    // with the addresses of the others. In this example, the system chooses the ports.
    let keys = Keys::generate()?;
    let mut bound = Vec::new();
    for id in 1..=3 {
        let mut config = UdpConfig::new(NodeId(id), CLUSTER, "127.0.0.1:0".parse()?);
        config.keys = Some(keys.clone());
        bound.push((id, UdpTransport::bind(config)?));
    }
    let addresses = bound.iter().map(|(id, it)| (NodeId(*id), it.local_addr()));
    let addresses: BTreeMap<NodeId, SocketAddr> = addresses.collect();

    let mut nodes = BTreeMap::new();
    for (id, transport) in bound {
        let votes = Typed::new(Votes::default());
        let transport = transport
            .with_peers(addresses.clone())
            .with_reader(typed_reader(votes.clone()));
        // In-memory storage keeps the example simple. Use `biglock::DiskStorage` to survive
        // crashes.
        let node = TypedNode::start(
            Config::new(id, 1..=3),
            MemoryStorage::new(),
            transport,
            votes,
        )?;
        nodes.insert(NodeId(id), node);
    }

    let mut config = ClientConfig::new(CLUSTER, addresses);
    config.keys = Some(keys);
    // Each call runs exactly once, even if datagrams are lost or the leader stops.
    let client = TypedClient::<Votes>::connect(config)?;
    let vote = Vote("Ada".into());
    for _ in 0..3 {
        println!("Ada has {}", client.call(&vote)?);
    }
    let (_, leader) = client.client().members()?;
    if let Some(leader) = leader.and_then(|id| nodes.remove(&id)) {
        println!("stopping the leader: {}", leader.node().status());
        leader.node().shutdown()?;
    }
    println!("Ada has {}", client.call(&vote)?);
    // A linearizable read, which any node can answer.
    println!("result of a read: {}", client.query(Count("Ada".into()))?);
    Ok(())
}
