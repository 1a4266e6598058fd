//! The `notes` binary. It runs either a node of the replicated notes service or a client, over UDP.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};

use biglock::{BoxError, Bytes, Config, DiskStorage, Node, NodeId};
use biglock_udp::{Client, ClientConfig, Keys, UdpConfig, UdpTransport};
use notes::{Notes, Reader};

/// The cluster number, which separates clusters that share a network.
const CLUSTER: u64 = 1;

const USAGE: &str = "usage: notes keygen FILE            create the cluster's key file, once
       notes init ID DIRECTORY         create a node's directory, once
       notes node NODES ID DIRECTORY   run a node
       notes join NODES ID DIRECTORY   run a node that waits to be added
       notes add NODES TEXT         add a note, and print its number
       notes get NODES NUMBER       print a note
       notes count NODES            print the number of notes
NODES has the addresses of the nodes 1, 2, ..., such as 127.0.0.1:7001,127.0.0.1:7002.
The variable NOTES_KEYS names the key file.
The variable SNAPSHOT_AFTER_BYTES sets the size of the log that causes a snapshot.";

type Addresses = BTreeMap<NodeId, SocketAddr>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[&str]) -> Result<(), BoxError> {
    if let ["keygen", file] = arguments {
        Keys::create(file)?;
        return Ok(());
    }
    if let ["init", id, dir] = arguments {
        let id: u64 = id.parse().map_err(|_| USAGE)?;
        DiskStorage::create(Path::new(dir).join("log"), id)?;
        return Ok(());
    }
    let [verb, nodes, rest @ ..] = arguments else {
        return Err(USAGE.into());
    };
    let mut addresses = Addresses::new();
    for (id, address) in (1..).zip(nodes.split(',')) {
        let invalid = |_| format!("{address:?} is no address\n{USAGE}");
        addresses.insert(NodeId(id), address.parse().map_err(invalid)?);
    }
    let mut config = ClientConfig::new(CLUSTER, addresses.clone());
    config.keys = Some(keys()?);
    let client = || Client::connect(config);
    let answer = match (*verb, rest) {
        ("node" | "join", [id, dir]) => {
            let id: u64 = id.parse().map_err(|_| USAGE)?;
            let config = match *verb {
                "node" => Config::new(id, 1..=addresses.len() as u64),
                _ => Config::joining(id),
            };
            return serve(config, addresses, Path::new(dir));
        }
        // The client retries until it gets a reply or times out. Its session deduplicates the
        // retries, so the note is added at most once.
        ("add", [text]) => client()?.call(text.to_string())?,
        ("get", [number]) => client()?.read(number.to_string())?,
        ("count", []) => client()?.read("count")?,
        _ => return Err(USAGE.into()),
    };
    println!("{}", String::from_utf8_lossy(&answer));
    Ok(())
}

fn keys() -> Result<Keys, BoxError> {
    Ok(Keys::read(std::env::var_os("NOTES_KEYS").ok_or(USAGE)?)?)
}

/// Runs a node until it fails.
fn serve(mut config: Config, addresses: Addresses, dir: &Path) -> Result<(), BoxError> {
    if let Ok(bytes) = std::env::var("SNAPSHOT_AFTER_BYTES") {
        config.snapshot_after_bytes = bytes.parse().map_err(|_| USAGE)?;
    }
    let id = config.id;
    let own = *addresses.get(&id).ok_or("NODES has no address for ID")?;
    // Open the storage first. It locks its directory and refuses an empty one, so a second process
    // or a missing volume fails here, before the database is touched.
    let storage = DiskStorage::open(dir.join("log"), id)?;
    let database = dir.join("notes.sqlite");
    let notes = Notes::open(&database)?;
    let reader = Mutex::new(Reader::open(&database)?);
    let mut udp = UdpConfig::new(id, CLUSTER, own);
    udp.keys = Some(keys()?);
    let transport = UdpTransport::bind(udp)?
        .with_peers(addresses)
        .with_reader(move |question| {
            let reader = reader.lock().unwrap_or_else(PoisonError::into_inner);
            answer(&reader, question).unwrap_or_else(|why| format!("error: {why}").into())
        });
    let node = Node::start(config, storage, transport, notes)?;
    println!("{id} continues after entry {}", node.status().applied_index);
    Err(node.wait_until_stopped().into())
}

/// Answers a client's read. The transport calls this only after a read barrier, so the result is
/// linearizable.
fn answer(reader: &Reader, question: &[u8]) -> Result<Bytes, BoxError> {
    Ok(match str::from_utf8(question)? {
        "count" => reader.count()?.to_string().into(),
        number => reader.get(number.parse()?)?.ok_or("no such note")?.into(),
    })
}
