//! Nodes with storages on disk, of which one after the other is away for a while.

use std::path::Path;
use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::{Config, LocalNetwork, Node};
use biglock_doubles::watchdog::start_node;

use crate::dir;

/// How long the test waits for an event before it fails.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Member {
    node: Node,
    state: KvStore,
}

fn start(network: &LocalNetwork, dir: &Path, id: u64) -> Member {
    let mut config = Config::new(id, 1..=3);
    // Several snapshots, and little of the log in memory.
    config.snapshot_after_bytes = 30_000;
    let storage = biglock_doubles::open_or_create(dir.join(id.to_string()), id).unwrap();
    let state = KvStore::new();
    let node = start_node(config, storage, network.transport(id), state.clone()).unwrap();
    Member { node, state }
}

/// Writes through the current leader, which is another node than `away`.
fn put(members: &[Member], away: usize, key: &str, value: &str) {
    let asked = &members[(away + 1) % members.len()].node;
    for _ in 0..100 {
        let known = asked.leadership();
        let leader = known.leader.map(|id| id.0 as usize - 1);
        if let Some(leader) = leader.filter(|leader| *leader != away)
            && let Ok(proposal) = members[leader]
                .node
                .propose(Command::put(key, value.to_owned()))
            && proposal.wait().is_ok()
        {
            return;
        }
        asked.wait_for_change(known, Some(TIMEOUT)).unwrap();
    }
    panic!("no leader accepts {key}");
}

#[test]
fn a_node_that_returns_gets_what_it_missed() {
    let (network, dir) = (LocalNetwork::new(), dir());
    let start = |id: u64| start(&network, dir.path(), id);
    let mut members: Vec<Member> = (1..=3).map(start).collect();
    // The first election needs all members.
    while members[0].node.read_barrier().is_err() {
        members[0].node.wait_for_leader(TIMEOUT).unwrap();
    }
    let mut written = Vec::new();
    // Sometimes the others still have the entries, and sometimes only a snapshot.
    for (round, many) in [5, 40, 150, 5, 300, 20].into_iter().enumerate() {
        let away = round % 3;
        members[away].node.shutdown().unwrap();
        for number in 0..many {
            let key = format!("{round}.{number}");
            let value = key.repeat(50);
            put(&members, away, &key, &value);
            written.push((key, value));
        }
        members[away] = start(away as u64 + 1);
        let back = &members[away];
        while back.node.read_barrier().is_err() {
            back.node.wait_for_leader(TIMEOUT).unwrap();
        }
        for (key, value) in &written {
            let found = back.state.get(key);
            assert!(
                found.as_deref() == Some(value.as_bytes()),
                "{key}: {found:?}"
            );
        }
    }
}
