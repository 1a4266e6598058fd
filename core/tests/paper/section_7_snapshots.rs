//! Section 7: log compaction, and when a follower needs a snapshot.

use biglock::raft::{Body, Change, RoleKind, Settings};
use biglock::{Message, NodeId};
use biglock_doubles::cluster::{Cluster, append, append_of, matched};
use bytes::Bytes;

use super::section_7_install_snapshot::whole;

/// Chunks of about 100 bytes, and no entries kept after a snapshot.
pub fn cluster(n: u64) -> Cluster {
    Cluster::with(n, set)
}

pub fn set(settings: &mut Settings) {
    settings.keep_entries = 0;
    settings.max_payload = 400;
}

pub fn data(cluster: &Cluster, id: u64) -> Bytes {
    cluster
        .raft(id)
        .snapshot()
        .expect("it has one")
        .data
        .clone()
}

pub fn is_chunk(message: &Message) -> bool {
    matches!(message.body, Body::InstallSnapshot { .. })
}

/// The offsets of all chunks on the wire.
pub fn offsets(cluster: &Cluster) -> Vec<u64> {
    let offset = |m: &Message| match &m.body {
        Body::InstallSnapshot { chunk, .. } => Some(chunk.offset),
        _ => None,
    };
    cluster.wire.iter().filter_map(offset).collect()
}

/// A leader whose log was replaced by a snapshot of `length` bytes, and server 3 with an empty log.
pub fn behind(length: usize) -> Cluster {
    behind_with(length, set)
}

pub fn behind_with(length: usize, set: impl Fn(&mut Settings)) -> Cluster {
    let mut cluster = Cluster::with(3, set);
    cluster.time_out(1);
    cluster.deliver_without(&[3]);
    for _ in 0..5 {
        cluster.propose(1, b"x");
    }
    cluster.deliver_without(&[3]);
    cluster.snapshot(1, length);
    cluster
}

/// "Once a server completes writing a snapshot, it may delete all log entries up through the last
/// included index, as well as any prior snapshot."
#[test]
fn a_snapshot_takes_the_place_of_the_log() {
    let mut cluster = cluster(3);
    cluster.elect(1);
    for length in [10, 20] {
        cluster.propose(1, b"x");
        cluster.deliver_all();
        let last = cluster.snapshot(1, length);
        assert_eq!(last.index, cluster.end(1));
        assert_eq!(
            (cluster.log(1).len(), cluster.raft(1).log().before()),
            (0, last)
        );
        let disk = cluster.stored(1);
        assert_eq!(
            (disk.log.iter().count(), disk.log.first()),
            (0, last.index + 1)
        );
        assert_eq!(disk.snapshot.as_ref().map(|s| s.data.len()), Some(length));
    }
    cluster.propose(1, b"and on it goes");
    cluster.deliver_all();
    cluster.restart(1);
    assert_eq!((cluster.log(1), cluster.end(1)), (vec![1], 4));
    assert_eq!((cluster.commit(1), cluster.raft(1).applied()), (3, 0));
}

/// "These are preserved to support the AppendEntries consistency check for the first log entry
/// following the snapshot, since that entry needs a previous log index and term."
#[test]
fn the_first_entry_after_a_snapshot_passes_the_consistency_check() {
    let mut cluster = cluster(3);
    cluster.elect(1);
    cluster.propose(1, b"x");
    cluster.deliver_all();
    cluster.heartbeat(1);
    cluster.deliver_all();
    (1..=3).for_each(|id| {
        cluster.snapshot(id, 10);
    });
    cluster.propose(1, b"y");
    assert_eq!(append_of(&cluster.wire[0]), ((2, 1), vec![1], 2));
    cluster.deliver_all();
    assert_eq!((cluster.log(3), cluster.commit(1)), (vec![1], 3));
    let refused = cluster.inject(3, 1, 2, append(&[1, 2], &[2], 0));
    assert_eq!(
        refused[0].body,
        matched(3),
        "a snapshot covers only committed entries, which every leader has"
    );
}

/// "The leader must occasionally send snapshots to followers that lag behind. This happens when the
/// leader has already discarded the next log entry that it needs to send to a follower."
#[test]
fn a_follower_that_lags_behind_gets_the_snapshot() {
    for length in [0, 1, 100, 1000, 5000] {
        let mut cluster = behind(length);
        cluster.propose(1, b"after it");
        cluster.heartbeat(1);
        cluster.deliver_all();
        assert_eq!(data(&cluster, 3), data(&cluster, 1), "{length} bytes");
        cluster.heartbeat(1);
        cluster.deliver_all();
        assert_eq!((cluster.end(3), cluster.log(3)), (7, vec![1]));
        assert_eq!((cluster.commit(3), cluster.commit(1)), (7, 7));
        let disk = cluster.stored(3).clone();
        assert_eq!((disk.log.first(), disk.log.iter().count()), (7, 1));
        cluster.restart(3);
        assert_eq!((cluster.end(3), cluster.commit(3)), (7, 6));
    }
}

/// A follower that lags only a little needs no snapshot, because the leader keeps the last entries.
#[test]
fn a_follower_that_is_a_little_late_gets_entries() {
    let mut late = Cluster::with(3, |settings| settings.keep_entries = 50);
    late.elect(1);
    for _ in 0..10 {
        late.propose(1, b"x");
    }
    late.deliver_without(&[3]);
    late.snapshot(1, 10);
    late.heartbeat(1);
    late.deliver_all();
    assert!(!late.sent.iter().any(is_chunk) && late.end(3) == 11);
}

/// "The snapshot also includes the latest configuration in the log as of last included index."
#[test]
fn the_members_are_in_the_snapshot() {
    let mut cluster = cluster(4);
    cluster.elect(1);
    let remove = Change::Remove(NodeId(4));
    let began = cluster.with_raft(1, |raft, at| raft.change_members(at, &remove));
    began.expect("it leads");
    cluster.deliver_without(&[3]);
    cluster.snapshot(1, 10);
    // Add another member, which is not in the snapshot.
    let demote = Change::Demote(NodeId(2));
    let began = cluster.with_raft(1, |raft, at| raft.change_members(at, &demote));
    began.expect("the one before is committed");
    let in_snapshot = |cluster: &Cluster, id: u64| {
        let members = cluster
            .raft(id)
            .snapshot()
            .expect("it has one")
            .members
            .clone();
        members.voters().map(|id| id.0).collect::<Vec<_>>()
    };
    assert_eq!(
        in_snapshot(&cluster, 1),
        [1, 2, 3],
        "the snapshot has the members as of its last entry"
    );
    cluster.heartbeat(1);
    cluster.deliver_all();
    assert_eq!(in_snapshot(&cluster, 3), [1, 2, 3]);
    let voters = |cluster: &Cluster, id: u64| {
        let members = cluster.raft(id).members().voters();
        members.map(|id| id.0).collect::<Vec<_>>()
    };
    cluster.heartbeat(1);
    cluster.deliver_all();
    assert_eq!(voters(&cluster, 3), [1, 3]);
    cluster.restart(3);
    assert_eq!(voters(&cluster, 3), [1, 3], "from snapshot and log");
    // If the entry is removed, the members of the snapshot apply again.
    let body = append(&[1, 1], &[9], 0);
    cluster.inject(3, 2, 9, body);
    assert_eq!(voters(&cluster, 3), [1, 2, 3]);
}

/// "Servers take snapshots independently, covering just the committed entries in their logs":
/// entries that are not applied are not covered.
#[test]
fn a_snapshot_covers_only_applied_entries() {
    let mut cluster = cluster(3);
    cluster.inject(1, 2, 1, append(&[], &[1, 1, 1], 2));
    assert_eq!(cluster.raft(1).applied(), 2);
    assert!(cluster.raft(1).snapshot_head(2).is_some());
    assert_eq!(cluster.raft(1).snapshot_head(3), None);
    cluster.snapshot(1, 10);
    assert_eq!(
        (cluster.log(1), cluster.end(1)),
        (vec![1], 3),
        "the rest stays"
    );
}

/// "One simple strategy is to take a snapshot when the log reaches a fixed size in bytes." Only
/// applied entries count, because a snapshot cannot replace others.
#[test]
fn a_snapshot_is_due_when_the_log_reaches_a_size() {
    let mut cluster = Cluster::with(3, |settings| {
        settings.snapshot_every = 1000;
        settings.keep_entries = 3;
    });
    cluster.elect(1);
    for _ in 0..3 {
        let mut proposed = 0;
        while !cluster.raft(1).wants_snapshot() {
            cluster.propose(1, &[0; 68]);
            cluster.deliver_all();
            proposed += 1;
        }
        assert!((9..=10).contains(&proposed), "{proposed}");
        cluster.snapshot(1, 10);
        assert!(!cluster.raft(1).wants_snapshot());
    }
    for _ in 0..20 {
        cluster.propose(1, &[0; 68]);
    }
    assert!(
        !cluster.raft(1).wants_snapshot(),
        "none of these was applied"
    );
}

/// After a crash between any two writes the server starts from its disk: each batch is there
/// completely or not at all.
#[test]
fn a_crash_while_a_snapshot_is_installed_leaves_the_old_or_the_new() {
    for written in [false, true] {
        let mut cluster = cluster(3);
        cluster.inject(1, 2, 1, append(&[], &[1, 1, 1], 1));
        cluster.stuck = Some(1);
        cluster.inject(1, 2, 2, whole(5, 2));
        let sent = cluster.sent.iter().any(|m| m.body == matched(5));
        assert!(!sent, "not before it is durable");
        if written {
            cluster.release(1);
        }
        cluster.restart(1);
        assert_eq!(cluster.end(1), if written { 5 } else { 3 });
    }
}

/// A new leader that has a snapshot brings all other servers up to date.
#[test]
fn a_new_leader_sends_its_snapshot_to_followers_that_need_it() {
    let mut cluster = behind(500);
    cluster.restart(1);
    cluster.elect(1);
    for _ in 0..3 {
        cluster.heartbeat(1);
        cluster.deliver_all();
    }
    assert_eq!(cluster.role(1), RoleKind::Leader);
    assert_eq!(
        (cluster.end(3), cluster.commit(3)),
        (cluster.end(1), cluster.commit(1))
    );
}
