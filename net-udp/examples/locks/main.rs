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

use std::time::Duration;

use biglock::BoxError;
use biglock::typed::Typed;
use biglock_udp::{EmbeddedNode, TypedClient};
use tokio::task::JoinSet;

use lease::Lease;
use service::{Locks, Token};

const TTL: Duration = Duration::from_secs(2);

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
    let nodes = EmbeddedNode::start_local_cluster(3, Typed::<Locks>::default)?;
    let client = nodes[0].client();
    nodes[0].node().wait_for_leader(Duration::from_secs(10))?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let tasks = JoinSet::from_iter((1..=4).map(|task| work(client.clone(), task)));
        let results = tasks.join_all().await;
        results.into_iter().collect::<Result<(), _>>()
    })?;
    // Waits for the last release.
    Ok(client.close()?)
}
