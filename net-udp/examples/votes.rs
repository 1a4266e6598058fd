//! A service that counts votes, with all that a deployment needs: a first start, keys, logging, a
//! clean shutdown, and a second version. `docs/guide.md` explains it.
//!
//! `VOTES_NODES` lists the addresses of nodes 1, 2 and so on, and `VOTES_KEYS` names the key file.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use biglock::typed::{Command, Queryable, State, Typed, TypedNode};
use biglock::{Applied, BoxError, Config, DiskStorage, NodeId, WaitError};
use biglock_udp::{
    ClientConfig, Keys, NodeAddress, TypedClient, UdpConfig, UdpTransport, typed_reader,
};
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGINT, SIGTERM};

/// Separates clusters that share a network.
const CLUSTER: u64 = 1;

const USAGE: &str = "usage: votes init ID DIR | node ID DIR | join ID DIR | vote NAME | count NAME \
                     | total | upgrade";

#[derive(Serialize, Deserialize)]
struct Vote(String);

impl Command for Vote {
    type Reply = u64;
}

/// The first version, unchanged. It runs and answers until the upgrade, and replays the older log.
mod v1 {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Votes(pub BTreeMap<String, u64>);

    impl State for Votes {
        type Command = Vote;

        fn apply(&mut self, _: Applied, Vote(name): Vote) -> u64 {
            let count = self.0.entry(name).or_default();
            *count += 1;
            *count
        }
    }

    #[derive(Serialize, Deserialize)]
    pub(super) enum Query {
        Count(String),
    }

    impl Queryable for Votes {
        type Query = Query;
        type Answer = u64;

        fn query(&self, Query::Count(name): Query) -> u64 {
            self.0.get(&name).copied().unwrap_or(0)
        }
    }
}

/// The second version also keeps the total, and leaves the rest to the first.
#[derive(Serialize, Deserialize)]
struct Votes {
    counts: v1::Votes,
    total: u64,
}

impl State for Votes {
    const VERSION: u16 = 2;
    type Command = Vote;

    fn apply(&mut self, at: Applied, vote: Vote) -> u64 {
        self.total += 1;
        self.counts.apply(at, vote)
    }
}

impl From<v1::Votes> for Votes {
    fn from(counts: v1::Votes) -> Votes {
        let total = counts.0.values().sum();
        Votes { counts, total }
    }
}

/// New variants go at the end, so that clients of the first version keep working.
#[derive(Serialize, Deserialize)]
enum Query {
    Count(String),
    Total,
}

impl Queryable for Votes {
    type Query = Query;
    type Answer = u64;

    fn query(&self, query: Query) -> u64 {
        match query {
            Query::Count(name) => self.counts.query(v1::Query::Count(name)),
            Query::Total => self.total,
        }
    }
}

struct Cluster {
    nodes: BTreeMap<NodeId, NodeAddress>,
    keys: Keys,
}

impl Cluster {
    fn from_environment() -> Result<Cluster, BoxError> {
        let variable = |name| std::env::var(name).map_err(|why| format!("{name}: {why}"));
        let mut nodes = BTreeMap::new();
        for (id, address) in (1..).zip(variable("VOTES_NODES")?.split(',')) {
            nodes.insert(NodeId(id), address.parse()?);
        }
        let keys = Keys::read(variable("VOTES_KEYS")?)?;
        Ok(Cluster { nodes, keys })
    }

    fn client(self) -> Result<TypedClient<Votes>, BoxError> {
        let mut config = ClientConfig::from_addresses(CLUSTER, self.nodes.into_values());
        config.keys = Some(self.keys);
        Ok(TypedClient::connect(config)?)
    }

    /// Runs a node until a signal or a fatal error stops it. A node that `joins` waits until
    /// `biglock members add` adds it. The others are the initial members.
    fn serve(self, id: u64, directory: &str, joins: bool) -> Result<(), BoxError> {
        let is_stopping = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, is_stopping.clone())?;
        }
        let own = (self.nodes.get(&NodeId(id))).ok_or("VOTES_NODES has no address for this ID")?;
        // A node that is listed by its host name listens on all IPv4 addresses.
        let listen = own.ip().unwrap_or(([0, 0, 0, 0], own.port()).into());
        let config = if joins {
            Config::joining(id)
        } else {
            Config::new(id, self.nodes.keys().map(|member| member.0))
        };
        let mut udp = UdpConfig::new(NodeId(id), CLUSTER, listen);
        (udp.hosts, udp.keys, udp.probe_port) = (self.nodes, Some(self.keys), listen.port());

        let votes = Typed::new(v1::Votes::default()).followed_by::<Votes>();
        let transport = UdpTransport::bind(udp)?.with_reader(typed_reader(votes.clone()));
        let server = TypedNode::start(config, DiskStorage::open(directory, id)?, transport, votes)?;
        let node = server.node();
        while !is_stopping.load(Ordering::Relaxed) {
            let changed = node.wait_for_change(node.leadership(), Some(Duration::from_millis(100)));
            if let Err(WaitError::Stopped(_)) = changed {
                break;
            }
        }
        // Hands over the leadership, or returns the error that has stopped the node.
        Ok(node.shutdown()?)
    }
}

fn run(arguments: &[&str]) -> Result<(), BoxError> {
    let client = || Cluster::from_environment()?.client();
    match *arguments {
        ["init", id, directory] => drop(DiskStorage::create(directory, id.parse::<u64>()?)?),
        [verb @ ("node" | "join"), id, directory] => {
            Cluster::from_environment()?.serve(id.parse()?, directory, verb == "join")?;
        }
        ["vote", name] => println!("{}", client()?.call(&Vote(name.into()))?),
        ["count", name] => println!("{}", client()?.query(Query::Count(name.into()))?),
        ["total"] => println!("{}", client()?.query(Query::Total)?),
        ["upgrade"] => client()?.upgrade()?,
        _ => return Err(USAGE.into()),
    }
    Ok(())
}

fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let Err(why) = run(&Vec::from_iter(arguments.iter().map(String::as_str))) else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{why}");
    ExitCode::FAILURE
}

#[test]
fn votes_survive_faults_and_the_upgrade() {
    use biglock::typed::{decode_command, decode_reply, encode};

    biglock_verify::simulator::ServiceTest::new(
        || Typed::new(v1::Votes::default()).followed_by::<Votes>(),
        |client| encode(&Vote(client.random.u8(..3).to_string())).unwrap(),
    )
    .upgrade_from(|| Typed::new(v1::Votes::default()))
    .model(BTreeMap::new(), |counts, command, reply| {
        let Vote(name) = decode_command(command).unwrap();
        let count = counts.entry(name).or_insert(0);
        *count += 1;
        decode_reply::<Vote>(reply).unwrap() == *count
    })
    .run();
}
