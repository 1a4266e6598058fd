//! A follower deletes a partly received snapshot once its own snapshot covers it.

use biglock::raft::{Body, Chunk};
use biglock::{
    Config, Members, MemoryStorage, NodeId, SnapshotHead, Storage, Time, WithSnapshotFiles,
};
use biglock_doubles::cluster::{append, last};
use biglock_doubles::manual_time::{settle, tick};

use crate::scripted::Scripted;
use crate::{dir, open};

/// One of the first bytes of a snapshot of three entries.
fn chunk(offset: u64) -> Body {
    let head = SnapshotHead {
        last: last(&[1; 3]),
        time: Time::ZERO,
        members: Members::voting((1..=3).map(NodeId)),
        length: 100,
    };
    let chunk = Chunk {
        last: head.last,
        head: (offset == 0).then_some(head),
        offset,
        bytes: vec![0].into(),
    };
    let beat = Default::default();
    Body::InstallSnapshot { chunk, beat }
}

#[test]
fn a_part_stays_until_a_snapshot_covers_it() {
    for is_wrapped in [false, true] {
        for (term, own_index) in [(1, 2), (1, 3), (1, 4), (2, 2), (2, 3), (2, 4)] {
            let (dir, cell) = (dir(), (is_wrapped, term, own_index));
            let storage: Box<dyn Storage> = if is_wrapped {
                Box::new(WithSnapshotFiles::open(MemoryStorage::new(), dir.path()).unwrap())
            } else {
                Box::new(open(dir.path(), 1))
            };
            let follower = Scripted::start(Config::new(1, 1..=3), storage, ());
            follower.deliver(1, chunk(0));
            follower.deliver(term, append(&[], &vec![1; own_index], own_index as u64));
            follower.node.snapshot().unwrap();
            tick(&follower.node, 1000);
            settle(&follower.node);
            follower.deliver(1, chunk(1));
            follower.node.shutdown().unwrap();

            let files = dir.path().read_dir().unwrap();
            let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
            let snapshots = names.filter(|name| name.contains("snapshot-")).count();
            assert_eq!(snapshots, if own_index < 3 { 2 } else { 1 }, "{cell:?}");
        }
    }
}
