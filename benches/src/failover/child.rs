//! Runs a node in a child process. The node prints its events and exits when its standard input
//! closes, as the `biglock` binary can. Unlike that binary, it can also simulate a slow disk.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use biglock::kv::KvStore;
use biglock::{HardState, Leadership, Node, NodeId, Storage};
use biglock_doubles::{HookedStorage, open_or_create};
use biglock_udp::{UdpConfig, UdpTransport};
use serde::{Deserialize, Serialize};

use super::history::Event;
use super::scenario::Scenario;
use crate::support::nodes::{Store, store};
use crate::support::processes::{self, report, spawn};
use crate::support::stopwatch::{now, pause};

/// The configuration that the benchmark passes to a node's process.
#[derive(Serialize, Deserialize)]
pub(super) struct Description {
    pub(super) scenario: Scenario,
    /// The node's zero-based index.
    pub(super) node: usize,
    pub(super) cluster: u64,
    pub(super) listen: SocketAddr,
    pub(super) peers: BTreeMap<NodeId, SocketAddr>,
    pub(super) dir: PathBuf,
}

/// If this process was started as a child node, runs the node until SIGTERM arrives or the parent
/// exits, and returns true. Otherwise returns false at once.
///
/// A failover benchmark starts its nodes by re-executing itself, so it must call this first.
///
/// # Panics
/// If the node does not start.
pub fn run_node() -> bool {
    let Some(description) = processes::description::<Description>() else {
        return false;
    };
    let (end, ended) = channel();
    #[cfg(unix)]
    {
        use signal_hook::{consts::SIGTERM, iterator::Signals};
        let (mut signals, end) = (Signals::new([SIGTERM]).expect("a handler"), end.clone());
        spawn("signals", move || {
            signals.forever().next();
            let _ = end.send(());
        });
    }
    spawn("parent", move || {
        // The pipe closes when the parent exits for any reason.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = end.send(());
    });
    let node = Arc::new(start(description));
    let watched = node.clone();
    spawn("leadership", move || report_leaders(&watched));
    let _ = ended.recv();
    node.shutdown().expect("the node ran until now");
    true
}

fn start(description: Description) -> Node {
    let scenario = description.scenario;
    let config = scenario.config(description.node);
    let mut udp = UdpConfig::new(config.id, description.cluster, description.listen);
    udp.insecure = true;
    udp.peers = description.peers;
    udp.check_processes = scenario.check_processes;
    let transport = UdpTransport::bind(udp).expect("a socket");
    let storage = match scenario.store {
        Store::Durable => {
            Box::new(open_or_create(description.dir, config.id.0).expect("a directory"))
        }
        other => store(other, &description.dir, 0),
    };
    let storage = reporting(storage, scenario.sync);
    Node::start(config, storage, transport, KvStore::new()).expect("the node starts")
}

fn report_leaders(node: &Node) {
    let (mut seen, mut change) = (Leadership::default(), 0);
    while let Ok(next) = node.wait_for_change(seen, None) {
        (seen, change) = (next, change + 1);
        report(&Event::Leadership {
            change,
            term: seen.term.0,
            leader: seen.leader.map(|id| id.0),
        });
    }
}

/// Wraps `storage` so that each write takes at least `sync`, and each persisted change of term or
/// vote is reported to the parent process.
fn reporting(storage: Box<dyn Storage>, sync: Duration) -> HookedStorage {
    let is_instant = storage.is_instant() && sync.is_zero();
    let storage = HookedStorage::new(storage).instant(is_instant);
    let mut reported = HardState::default();
    storage.on_write(move |storage, outside, batch| {
        let (begin, written) = (now(), batch.hard_state);
        storage.write(outside, batch)?;
        pause(sync.saturating_sub(now().since(begin)));
        if std::mem::replace(&mut reported, written) != written {
            report(&Event::Durable {
                term: written.term.0,
                voted_for: written.voted_for.map(|id| id.0),
            });
        }
        Ok(())
    })
}
