//! A replicated state machine over UDP: three nodes, a client, and a leader that stops.
//!
//! `cargo run -p biglock-udp --example kv_udp`

use std::collections::BTreeMap;
use std::error::Error;

use biglock::Applied;
use biglock::typed::{Command, Queryable, State, Typed};
use biglock_udp::EmbeddedNode;
use serde::{Deserialize, Serialize};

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
    // These nodes share a process, and keep their data in memory. The example `votes` shows how to
    // deploy durable ones.
    let nodes = EmbeddedNode::start_local_cluster(3, Typed::<Votes>::default)?;
    // Each call runs exactly once, even if datagrams are lost or the leader stops.
    let client = nodes[0].client();
    let vote = Vote("Ada".into());
    for _ in 0..3 {
        println!("Ada has {}", client.call(&vote)?);
    }
    let (_, leader) = client.client().members()?;
    if let Some(leader) = leader.map(|id| nodes[id.0 as usize - 1].node()) {
        println!("stopping the leader: {}", leader.status());
        leader.shutdown()?;
    }
    println!("Ada has {}", client.call(&vote)?);
    // A linearizable read, which any node can answer.
    println!("result of a read: {}", client.query(Count("Ada".into()))?);
    Ok(())
}
