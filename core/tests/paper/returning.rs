//! A member that was removed returns under the same leader.

use biglock::raft::{Body, Change, Introduction, StorageId};
use biglock::{NodeId, Stored};
use biglock_doubles::cluster::Cluster;

use crate::identity::{committed, folder};

/// Otherwise the registry would name no directory for it, and accept every one from then on.
#[test]
fn a_member_that_returns_with_a_directory_is_asked_for_it_again() {
    let mut cluster = committed();
    let add_again = |cluster: &mut Cluster| {
        let (id, address) = (NodeId(3), String::new());
        for change in [Change::Remove(id), Change::AddLearner { id, address }] {
            let changed = cluster.with_raft(1, |raft, at| raft.change_members(at, &change));
            changed.unwrap();
            cluster.deliver_without(&[3]);
        }
    };
    add_again(&mut cluster);
    // It answers that it has no directory, and is removed before a reply confirms that.
    cluster.restart_with(3, Stored::default());
    let without_dir = Introduction {
        cluster: None,
        folder: None,
        member: false,
        yours: None,
        asks: false,
    };
    cluster.inject(1, 3, 0, Body::Introduction(without_dir));
    add_again(&mut cluster);
    cluster.restart_with(3, folder(31));
    for _ in 0..4 {
        cluster.heartbeat(1);
        cluster.deliver_all();
    }
    let registry = cluster.raft(1).registry().unwrap();
    assert_eq!(registry.folders[&NodeId(3)], Some(StorageId(31)));
}
