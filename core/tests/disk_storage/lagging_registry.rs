//! A crash can separate a write's registry from its log record. The stored registry may then lag
//! but never lead, and the next start repairs it.

use biglock::kv::KvStore;
use biglock::raft::{Body, ClusterId, ExpectedIdentity, Identity, Registry, StorageId};
use biglock::{
    Applied, Batch, Bytes, Config, NodeId, Outside, Payload, Position, RestoreError, StateMachine,
    Storage, Stored, backup,
};
use biglock_doubles::HookedStorage;
use biglock_doubles::cluster::{entries, grants, last, request_vote_with};
use biglock_doubles::data_dir::{load, write};
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::gate::{Gate, gate};
use biglock_doubles::manual_time::tick;

use crate::scripted::{Scripted, open_fake};

const CLUSTER: ClusterId = ClusterId(7);

/// An empty state whose restore waits at a gate.
struct SlowRestore(Gate<()>);

impl StateMachine for SlowRestore {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        self.0.wait();
        Ok(())
    }
}

/// What a restart would find after a power failure.
fn contents(disk: &FakeDisk) -> (Stored, Identity) {
    let mut storage = open_fake(&FakeDisk::new(disk.state().crashed(|_, _| false)));
    let identity = storage.identity(&Outside::caller()).unwrap().unwrap();
    (load(&mut storage), identity)
}

fn addressed(cluster: ClusterId, request: Body) -> Body {
    let to = ExpectedIdentity {
        cluster: Some(cluster),
        folder: None,
    };
    let request = Box::new(request);
    Body::Addressed { to, request }
}

/// A follower's directory with two registries, of which the second marks the directory of node 3 as
/// lost. Both are compacted into a snapshot, but only the first `stored` ones are in the identity.
fn lagging_directory(stored: usize) -> FakeDisk {
    let disk = FakeDisk::default();
    let mut storage = open_fake(&disk);
    let own = storage
        .identity(&Outside::caller())
        .unwrap()
        .unwrap()
        .folder;
    let registries = [StorageId(30), StorageId::LOST].map(|third| Registry {
        cluster: CLUSTER,
        folders: (1..)
            .map(NodeId)
            .zip([own, StorageId(20), third].map(Some))
            .collect(),
    });
    let kept = (1..).zip(registries.clone()).take(stored).last();
    let storage = HookedStorage::new(storage).on_write(move |inner, outside, mut batch| {
        batch.registry = batch.registry.and(kept.clone());
        inner.write(outside, batch)
    });
    let follower = Scripted::start(Config::new(1, 1..=3), storage, KvStore::new());
    let mut entries = entries(&[1, 1]);
    for (entry, registry) in entries.iter_mut().zip(registries) {
        entry.payload = Payload::Registry(registry.into());
    }
    let request = Body::AppendEntries {
        prev: Position::default(),
        entries: entries.into(),
        commit: 2,
        beat: Default::default(),
    };
    follower.deliver(1, addressed(CLUSTER, request));
    follower.node.snapshot().unwrap();
    disk
}

#[test]
fn a_node_votes_and_campaigns_with_its_latest_registry_before_the_restore() {
    for stored in 0..=2 {
        let (disk, (opener, restores)) = (lagging_directory(stored), gate());
        let state = SlowRestore(restores);
        let voter = Scripted::start(Config::new(1, 1..=3), open_fake(&disk), state);
        assert_eq!(contents(&disk).1.registry.map(|(since, _)| since), Some(2));

        for cluster in [ClusterId(8), CLUSTER] {
            voter.deliver(2, addressed(cluster, request_vote_with(last(&[1, 1]))));
            let is_granted = grants(voter.take_sent()[0].body.inner());
            assert_eq!(is_granted, cluster == CLUSTER, "{stored} stored");
        }
        tick(&voter.node, 900);
        let request = voter.take_sent().into_iter().find(|sent| sent.to.0 == 3);
        let Some(Body::Addressed { to, .. }) = request.map(|request| request.body) else {
            panic!("with {stored} stored, the node does not campaign in its cluster");
        };
        assert_eq!(to.folder, Some(StorageId::LOST), "{stored} stored");
        drop(opener);
    }
}

#[test]
fn no_crash_leaves_the_registry_ahead_of_the_log() {
    let disk = lagging_directory(2);
    let (stored, identity) = contents(&disk);
    let mut batch = Batch::new(stored.hard_state).with_log(3, entries(&[1]));
    batch.registry = identity.registry.map(|(_, registry)| (3, registry));
    let mut storage = open_fake(&disk);
    storage.identity(&Outside::caller()).unwrap();
    disk.take_tape();
    write(&mut storage, &batch);
    let states = disk.take_tape().into_iter().chain([disk.state()]);
    let mut ends = Vec::from_iter(states.map(|state| {
        let (stored, identity) = contents(&FakeDisk::new(state));
        (stored.log.last().index, identity.registry.unwrap().0)
    }));
    ends.dedup();
    assert_eq!(ends, [(2, 2), (3, 2), (3, 3)]);
}

#[test]
fn a_failed_restore_leaves_an_empty_or_a_complete_storage() {
    let start = |disk: &FakeDisk, store: KvStore| {
        let sole = Scripted::start(Config::new(1, [1]), open_fake(disk), store);
        tick(&sole.node, 900);
        sole.node
    };
    let (source, mut bytes) = (start(&FakeDisk::default(), KvStore::new()), Vec::new());
    let put = biglock::kv::Command::put("key", "value");
    source.propose(put).unwrap().wait().unwrap();
    std::io::copy(&mut source.backup().unwrap(), &mut bytes).unwrap();
    let mut outcomes = Vec::new();
    for syncs in 0..20 {
        let disk = FakeDisk::default();
        let mut storage = open_fake(&disk);
        disk.fail_after(Some(syncs));
        let has_failed = backup::restore(&bytes[..], &mut storage, 1).is_err();
        let disk = FakeDisk::new(disk.state().crashed(|_, _| false));
        let repeated = backup::restore(&bytes[..], &mut open_fake(&disk), 1);
        let was_complete = matches!(repeated, Err(backup::BackupError::NotEmpty));
        outcomes.push((has_failed, was_complete));
        let store = KvStore::new();
        start(&disk, store.clone()).read_barrier().unwrap();
        assert_eq!(store.get("key").unwrap(), "value");
        assert!(contents(&disk).1.registry.is_some());
    }
    outcomes.dedup();
    assert_eq!(outcomes, [(true, false), (true, true), (false, true)]);
}
