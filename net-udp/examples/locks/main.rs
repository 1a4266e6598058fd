//! A lock service with leases and fencing tokens, built on a timer and watches. `docs/locks.md`
//! says what a holder may assume.
//!
//! `cargo run -p biglock-udp --example locks`
//!
//! Three nodes and four tasks run in this process. The example `votes` shows how to deploy a
//! service, with durable storage and a key file.

#[cfg(all(test, unix))]
mod faults;
mod lease;
mod service;

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::typed::{Typed, TypedNode};
use biglock::{BoxError, Config, MemoryStorage, NodeId, Storage};
use biglock_udp::{ClientConfig, Keys, TypedClient, UdpConfig, UdpTransport, typed_reader};
use tokio::task::JoinSet;

use lease::Lease;
use service::{Locks, Token};

/// Separates clusters that share a network.
const CLUSTER: u64 = 1;

const TTL: Duration = Duration::from_secs(2);

fn start_node(
    id: u64,
    storage: impl Storage + 'static,
    transport: UdpTransport,
) -> Result<TypedNode<Locks>, BoxError> {
    let locks = Typed::new(Locks::default());
    let transport = transport.with_reader(typed_reader(locks.clone()));
    let config = Config::new(id, 1..=3);
    Ok(TypedNode::start(config, storage, transport, locks)?)
}

async fn work(client: TypedClient<Locks>, task: u32) -> Result<(), BoxError> {
    let mut lease = Lease::acquire(&client, "printer", TTL).await?;
    lease.renew().await?;
    let (Token { term, index }, remaining) = (lease.token, lease.remaining());
    println!("task {task} holds the lock for {remaining:.1?}, with the token ({term}, {index})");
    if task == 2 {
        println!("task {task} dies without releasing it");
        std::mem::forget(lease);
    }
    Ok(())
}

fn main() -> Result<(), BoxError> {
    let keys = Keys::generate()?;
    let mut transports = BTreeMap::new();
    for id in [1, 2, 3].map(NodeId) {
        let mut config = UdpConfig::new(id, CLUSTER, "127.0.0.1:0".parse()?);
        config.keys = Some(keys.clone());
        transports.insert(id, UdpTransport::bind(config)?);
    }
    let addresses = BTreeMap::from_iter(transports.iter().map(|(id, it)| (*id, it.local_addr())));
    let mut nodes = Vec::new();
    for (id, transport) in transports {
        let transport = transport.with_peers(addresses.clone());
        nodes.push(start_node(id.0, MemoryStorage::new(), transport)?);
    }

    let mut config = ClientConfig::new(CLUSTER, addresses);
    config.keys = Some(keys);
    let client = TypedClient::connect(config)?;
    nodes[0].node().wait_for_leader(Duration::from_secs(10))?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let tasks = JoinSet::from_iter((1..=4).map(|task| work(client.clone(), task)));
        let results = tasks.join_all().await;
        results.into_iter().collect::<Result<(), _>>()
    })?;
    // Waits for the last release.
    Ok(client.close()?)
}
