//! The members with which a node starts for the first time and later.

use biglock::kv::KvStore;
use biglock::raft::{
    ClusterId, Entry, Identity, Member, Members, Payload, Registry, Snapshot, StorageId,
};
use biglock::{
    Batch, Config, HardState, LocalNetwork, NodeId, Outside, Position, StartError, Storage,
    StorageError, Stored, Term, Time,
};
use biglock_doubles::HookedStorage;
use biglock_doubles::SharedStorage;
use biglock_doubles::watchdog::start_node;

use crate::harness::snapshot_of;

/// Starts node 1 on this disk, and shuts it down again. Returns the error if it does not start.
fn start(disk: &SharedStorage, config: Config) -> Result<(), String> {
    let transport = LocalNetwork::new().transport(1);
    let before = stored(disk);
    match start_node(config, disk.clone(), transport, KvStore::new()) {
        Ok(node) => {
            node.shutdown().expect("it stops");
            Ok(())
        }
        Err(StartError::OtherMembers(why)) => {
            assert_eq!(stored(disk), before, "nothing was changed");
            Err(why.to_string())
        }
        Err(why) => panic!("{why}"),
    }
}

fn stored(disk: &SharedStorage) -> Stored {
    disk.stored().clone()
}

/// Writes these members to the log.
fn log(disk: &SharedStorage, members: impl IntoIterator<Item = (u64, bool)>) {
    let members = members.into_iter().map(|(id, voter)| {
        let address = "127.0.0.1:7001".into();
        (NodeId(id), Member { voter, address })
    });
    let entry = Entry {
        term: Term(1),
        time: Time::ZERO,
        payload: Payload::Members(members.collect()),
    };
    let term = Term(1);
    let hard_state = HardState {
        term,
        voted_for: None,
    };
    let batch = Batch::new(hard_state).with_log(1, vec![entry]);
    let mut disk = disk.clone();
    disk.write(&Outside::claim("test"), batch)
        .expect("it is written");
}

/// Writes a vote.
fn vote(disk: &SharedStorage) {
    let hard_state = HardState {
        term: Term(1),
        voted_for: Some(NodeId(2)),
    };
    let mut disk = disk.clone();
    disk.write(&Outside::claim("test"), Batch::new(hard_state))
        .expect("it is written");
}

/// A typing error in the list can be corrected on a new node. The operator must decide it, because
/// the new list may be the wrong one.
#[test]
fn a_new_node_is_reported_as_new() {
    let disk = SharedStorage::default();
    start(&disk, Config::new(1, [1, 2, 4])).expect("a new one");
    let other = "a node with other members does not start";
    let why = start(&disk, Config::new(1, [1, 2, 3])).expect_err(other);
    assert!(
        why.contains("create it again: it contains no vote"),
        "{why}"
    );
    vote(&disk);
    let why = start(&disk, Config::new(1, [1, 2, 3])).expect_err(other);
    assert!(why.contains("use a new storage and an ID"), "{why}");
}

/// With another list, the node could elect itself in a term that the others share, and acknowledge
/// what they never receive.
#[test]
fn a_node_restarts_only_with_its_initial_members() {
    let disk = SharedStorage::default();
    start(&disk, Config::new(1, [1, 2, 3])).expect("a new one");
    let founders = stored(&disk).founders;
    assert_eq!(founders, Some(Members::voting([1, 2, 3].map(NodeId))));
    start(&disk, Config::new(1, [3, 2, 1])).expect("the same");
    vote(&disk);

    for (others, expected) in [
        (Config::new(1, [1]), "its configuration names 1:"),
        (Config::new(1, [1, 2]), "its configuration names 1, 2:"),
        (
            Config::new(1, [1, 2, 3, 4]),
            "its configuration names 1, 2, 3, 4:",
        ),
        (
            Config::joining(1),
            "its configuration is to join a cluster:",
        ),
    ] {
        let why = start(&disk, others).expect_err("a node with other members does not start");
        assert!(
            why.contains("first started with the members 1, 2, 3, and"),
            "{why}"
        );
        for words in [
            expected,
            "must be equal",
            "adds no member",
            "Keep this storage",
        ] {
            assert!(why.contains(words), "{why}");
        }
        assert!(
            why.contains("configure the members it first started with"),
            "{why}"
        );
    }
}

#[test]
fn the_current_members_are_accepted() {
    let disk = SharedStorage::default();
    start(&disk, Config::new(1, [1, 2, 3])).expect("a new one");
    log(&disk, [(1, true), (2, true), (3, true), (4, false)]);
    start(&disk, Config::new(1, [1, 2, 3, 4])).expect("as they are now");
    start(&disk, Config::new(1, [1, 2, 3])).expect("as they were");
    let why =
        start(&disk, Config::new(1, [1, 2])).expect_err("a node with other members does not start");
    assert!(why.contains("its log names 1, 2, 3, 4 (learner)"), "{why}");
    // The entry may still be replaced. Then the initial members count again.
    let founders = stored(&disk).founders;
    assert_eq!(founders, Some(Members::voting([1, 2, 3].map(NodeId))));
}

/// The configuration may just be outdated, and stopping the other nodes would then cost a healthy
/// cluster its majority.
#[test]
fn a_refusal_names_the_accepted_lists() {
    for has_grown in [false, true] {
        let disk = SharedStorage::default();
        start(&disk, Config::new(1, [1, 2])).expect("a new one");
        vote(&disk);
        if has_grown {
            log(&disk, [(1, true), (2, true), (3, true)]);
        }
        let why = start(&disk, Config::new(1, [1, 2, 3, 4])).expect_err("it has other members");
        let remedy = "configure the members it first started with";
        assert!(why.contains(remedy), "{why}");
        assert!(!why.contains("stop them"), "{why}");
        assert_eq!(why.contains("those that its log names"), has_grown, "{why}");
        assert_eq!(start(&disk, Config::new(1, [1, 2, 3])).is_ok(), has_grown);
    }
}

/// A storage that its cluster has registered.
struct Bound(SharedStorage);

impl Storage for Bound {
    fn load(&mut self, outside: &Outside) -> Result<Stored, StorageError> {
        self.0.load(outside)
    }

    fn write(&mut self, outside: &Outside, batch: Batch) -> Result<(), StorageError> {
        self.0.write(outside, batch)
    }

    fn identity(&mut self, _: &Outside) -> Result<Option<Identity>, StorageError> {
        let (folder, cluster) = (StorageId(7), ClusterId(7));
        let folders = [(NodeId(1), Some(folder))].into();
        let registry = Some((1, Registry { cluster, folders }));
        Ok(Some(Identity { folder, registry }))
    }
}

/// Whether the storage accepts this list once it is bound to its cluster.
fn accepts(disk: &SharedStorage, members: &[u64]) -> bool {
    let identity = Bound(disk.clone()).identity(&Outside::claim("test"));
    let stored = stored(disk).with_identity(identity.unwrap());
    let members = Members::voting(members.iter().copied().map(NodeId));
    stored.founded_by(&members).is_ok()
}

/// Members were added, removed or replaced while the node was down.
#[test]
fn a_node_that_missed_a_change_starts_and_keeps_its_members() {
    let disk = SharedStorage::default();
    start(&disk, Config::new(1, [1, 2, 3])).expect("a new one");
    log(&disk, [(1, true), (2, true), (3, true), (4, true)]);
    let known = stored(&disk).members().expect("in the log").clone();
    // Nothing binds this storage to its cluster, so the others may be initial members of a new one.
    let why = start(&disk, Config::new(1, [1, 5, 6])).expect_err("it has no registry");
    assert!(why.contains("configure the members it first"), "{why}");
    for members in [vec![1, 2, 3, 4, 5], vec![1, 2, 4], vec![1, 5, 6]] {
        let (config, transport) = (Config::new(1, members), LocalNetwork::new().transport(1));
        let node =
            start_node(config, Bound(disk.clone()), transport, KvStore::new()).expect("it starts");
        assert!(node.status().members.into_iter().eq(known.ids()));
        node.shutdown().expect("it stops");
        let founders = stored(&disk).founders;
        assert_eq!(founders, Some(Members::voting([1, 2, 3].map(NodeId))));
    }
    assert!(
        !accepts(&disk, &[1]),
        "no change leads there without this node"
    );
    assert!(!accepts(&disk, &[]), "it is an initial member");
}

/// A longer list does not make a cluster grow.
#[test]
fn a_node_that_every_majority_needs_cannot_have_missed_a_change() {
    for count in [1, 2] {
        let disk = SharedStorage::default();
        start(&disk, Config::new(1, [1, 2])).expect("a new one");
        log(&disk, (1..=count).map(|id| (id, true)));
        assert!(!accepts(&disk, &[1, 2, 3]), "it would have the change");
    }
}

#[test]
fn a_joined_node_starts_no_new_cluster() {
    let disk = SharedStorage::default();
    start(&disk, Config::joining(1)).expect("a new one");
    assert_eq!(stored(&disk).founders, Some(Members::default()));
    start(&disk, Config::joining(1)).expect("the same");
    vote(&disk);
    for members in [vec![1], vec![1, 2, 3]] {
        let why = start(&disk, Config::new(1, members))
            .expect_err("a node with other members does not start");
        assert!(why.contains("first started to join"), "{why}");
        assert!(
            why.contains("again (`Config::joining` or `--join`)"),
            "{why}"
        );
    }
    log(&disk, [(1, false), (2, true)]);
    start(&disk, Config::joining(1)).expect("the same");
    start(&disk, Config::new(1, [1, 2])).expect("as they are now");
}

/// An older version did not store the initial members. Then the members in the log count. If it
/// has none, the list in the settings is accepted once more. Both are stored.
#[test]
fn an_older_disk_keeps_the_members_in_its_log() {
    let disk = SharedStorage::default();
    log(&disk, [(1, true), (2, true), (3, true), (4, true)]);
    let other = "a node with other members does not start";
    for members in [vec![1], vec![1, 2, 3]] {
        let why = start(&disk, Config::new(1, members)).expect_err(other);
        assert!(
            why.contains("are unknown, its log names 1, 2, 3, 4"),
            "{why}"
        );
        assert!(
            why.contains("configure the members that its log names"),
            "{why}"
        );
    }
    start(&disk, Config::new(1, [1, 2, 3, 4])).expect("as they are now");
    let founders = stored(&disk).founders;
    assert_eq!(founders, Some(Members::voting([1, 2, 3, 4].map(NodeId))));

    let disk = SharedStorage::default();
    vote(&disk);
    start(&disk, Config::new(1, [1, 2, 3])).expect("an older one");
    start(&disk, Config::new(1, [1])).expect_err(other);

    // A node that had joined.
    let disk = SharedStorage::default();
    log(&disk, [(1, false), (2, true)]);
    start(&disk, Config::joining(1)).expect("it joins");
}

/// A user's storage that lost the entries between snapshot and log.
#[test]
fn a_storage_with_a_gap_is_refused() {
    let mut stored = Stored::default();
    stored.snapshot = Some(Snapshot {
        last: Position {
            term: Term(1),
            index: 7,
        },
        time: Time::ZERO,
        members: Members::voting([NodeId(1)]),
        data: snapshot_of(b"state"),
    });
    let storage = HookedStorage::new(SharedStorage::new(stored))
        .on_write(|_, _, _| unreachable!("it does not start"));
    let transport = LocalNetwork::new().transport(1);
    let refused = start_node(Config::new(1, [1, 2]), storage, transport, KvStore::new());
    let why = refused.expect_err("a gap").to_string();
    assert!(
        why.contains("does not begin where its snapshot ends"),
        "{why}"
    );
}
