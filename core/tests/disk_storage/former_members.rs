//! A member without an identity keeps its storage, and is added to a restored cluster.

use std::io::Read;
use std::time::Duration;

use biglock::backup::{self, RestoreOptions};
use biglock::kv::{Command, KvStore};
use biglock::{Change, Config, LocalNetwork, Node, NodeId};
use biglock_doubles::SharedStorage;
use biglock_doubles::watchdog::start_node;

const PATIENCE: Duration = Duration::from_secs(60);

fn lead(network: &LocalNetwork, storage: &SharedStorage) -> Node {
    let (config, transport) = (Config::new(1, [1]), network.transport(1));
    let node = start_node(config, storage.clone(), transport, KvStore::new()).unwrap();
    node.wait_for_leader(PATIENCE).unwrap();
    node
}

/// Starts node 2, and adds it unless it is a member. Returns its state when it has caught up.
fn follow(network: &LocalNetwork, storage: &SharedStorage, leader: &Node) -> KvStore {
    let (store, transport) = (KvStore::new(), network.transport(2));
    let node = start_node(
        Config::joining(2),
        storage.clone(),
        transport,
        store.clone(),
    )
    .unwrap();
    if leader.status().learners.is_empty() {
        let (id, address) = (NodeId(2), String::new());
        let add = Change::AddLearner { id, address };
        leader.change_members(&add).unwrap();
    }
    let last = leader.status().last_log.index;
    node.wait_for_applied(last, PATIENCE).unwrap();
    while node.status().durable_index < last {
        std::thread::yield_now();
    }
    store
}

fn put(node: &Node, value: &'static str) {
    let proposal = node.propose(Command::put("key", value)).unwrap();
    proposal.wait().unwrap();
}

#[test]
fn it_gets_the_restored_state_whatever_elections_followed_the_backup() {
    for elections in 0..3 {
        let network = LocalNetwork::new();
        let [first, second, mut restored] = [(); 3].map(|()| SharedStorage::default());
        let (mut leader, mut bytes) = (lead(&network, &first), Vec::new());
        put(&leader, "kept");
        follow(&network, &second, &leader);
        leader.backup().unwrap().read_to_end(&mut bytes).unwrap();
        for _ in 0..elections {
            drop(leader);
            leader = lead(&network, &first);
        }
        put(&leader, "lost");
        assert_eq!(
            follow(&network, &second, &leader).get("key").unwrap(),
            "lost"
        );

        let network = LocalNetwork::new();
        backup::restore(&*bytes, &mut restored, 1).unwrap();
        let state = follow(&network, &second, &lead(&network, &restored));
        assert_eq!(state.get("key").unwrap(), "kept", "{elections} elections");
    }
}

#[test]
fn two_restores_of_a_backup_begin_in_different_terms() {
    let former = lead(&LocalNetwork::new(), &SharedStorage::default());
    let [first, second] = [1, 1000].map(|random| {
        let (mut storage, mut options) = (SharedStorage::default(), RestoreOptions::default());
        options.random = Some(random);
        backup::restore_with(former.backup().unwrap(), &mut storage, 1, &options).unwrap();
        storage.stored().log.last().term
    });
    assert_ne!(first, second);
}
