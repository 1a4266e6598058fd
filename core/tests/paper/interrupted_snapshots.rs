//! What a leader and a follower keep for a snapshot transfer that has stalled, and for how long.
//! Node 1 leads, and node 3 needs the snapshot.

use std::time::Duration;

use biglock::raft::{Body, Position};
use biglock::{Message, NodeId};
use biglock_doubles::cluster::{Cluster, MAX, append};

const SNAPSHOT_BYTES: usize = 2000;
const LOG_LIMIT: usize = 1000;
const FOLLOWER: NodeId = NodeId(3);

struct Transfer {
    cluster: Cluster,
    /// The snapshot with which the transfer began.
    first: Position,
    /// The messages that are on their way to the follower, in order.
    link: Vec<Message>,
}

fn has_data(message: &Message) -> bool {
    matches!(&message.body, Body::InstallSnapshot { chunk, .. } if !chunk.bytes.is_empty())
}

impl Transfer {
    /// The follower has acknowledged this many chunks.
    fn after(chunks: usize, leader_has_files: bool) -> Transfer {
        let mut cluster = Cluster::with(3, |settings| {
            (settings.keep_entries, settings.snapshot_every) = (0, LOG_LIMIT);
            (settings.max_payload, settings.max_in_flight) = (400, 2);
        });
        cluster.time_out(1);
        cluster.deliver_without(&[3]);
        let first = cluster.snapshot(1, SNAPSHOT_BYTES);
        if leader_has_files {
            let length = SNAPSHOT_BYTES as u64;
            cluster.with_raft(1, |raft, _| raft.store_snapshots(length, None));
        }
        cluster.heartbeat(1);
        let mut transfer = Transfer {
            cluster,
            first,
            link: Vec::new(),
        };
        transfer.route();
        (0..chunks).for_each(|_| transfer.deliver_chunk());
        transfer
    }

    /// Puts the messages for the follower on the link, and delivers all others.
    fn route(&mut self) {
        while !self.cluster.wire.is_empty() {
            match self.cluster.wire.remove(0) {
                message if message.to == FOLLOWER => self.link.push(message),
                message => self.cluster.arrive(message),
            }
        }
        for mut read in self
            .cluster
            .with_raft(1, |raft, _| raft.take_chunks_to_send())
        {
            if let Body::InstallSnapshot { chunk, .. } = &mut read.message.body {
                chunk.bytes = vec![0; read.length].into();
            }
            self.link.push(read.message);
        }
    }

    /// Delivers the messages on the link up to the next chunk with data.
    fn deliver_chunk(&mut self) {
        let chunk = self.link.iter().position(has_data);
        let count = chunk.map_or(self.link.len(), |place| place + 1);
        for message in self.link.drain(..count) {
            self.cluster.arrive(message);
        }
        self.route();
    }

    /// Delivers only the latest loss check on the link, and returns the follower's reply instead of
    /// delivering it.
    fn answer_loss_check(&mut self) -> Message {
        let is_check = |message: &Message| {
            matches!(message.body, Body::InstallSnapshot { .. }) && !has_data(message)
        };
        let place = self.link.iter().rposition(is_check).expect("a loss check");
        self.cluster.arrive(self.link.remove(place));
        self.link.retain(|message| !is_check(message));
        let reply = self.cluster.wire.pop().expect("a reply");
        assert!(matches!(reply.body, Body::SnapshotReply { .. }));
        reply
    }

    /// Lets time pass while the link delivers nothing.
    fn wait(&mut self, time: Duration) {
        let end = self.cluster.now + time;
        while self.cluster.now < end {
            self.cluster.now = end.min(self.cluster.now + MAX);
            self.cluster.heartbeat(1);
            self.route();
        }
    }

    /// Commits enough commands for another snapshot, unless the transfer delays it.
    fn fill_log(&mut self) {
        while self.cluster.raft(1).bytes_since_snapshot() < LOG_LIMIT {
            self.cluster.propose(1, &[0; 200]);
            self.route();
        }
    }

    fn take_snapshot(&mut self) -> Position {
        self.fill_log();
        self.cluster.snapshot(1, SNAPSHOT_BYTES)
    }

    /// Delivers one chunk after each `step`, and returns the first snapshot that gets installed.
    fn finish(&mut self, step: impl Fn(&mut Transfer)) -> Position {
        for _ in 0..50 {
            step(self);
            self.deliver_chunk();
            if let Some(snapshot) = self.cluster.raft(3).snapshot() {
                return snapshot.last;
            }
        }
        panic!("the follower gets no snapshot");
    }
}

#[test]
fn a_leader_releases_an_old_snapshot_only_after_a_long_silence() {
    let mut wrong = Vec::new();
    for timeouts in [1, 4, 98, 101] {
        for bits in 0..16 {
            let [has_files, has_part, has_newer, restarts] = [1, 2, 4, 8].map(|bit| bits & bit > 0);
            let mut transfer = Transfer::after(2 * usize::from(has_part), has_files);
            let newer = has_newer.then(|| transfer.take_snapshot());
            transfer.wait(MAX * timeouts);
            transfer.wait(MAX / 2);
            transfer.link.clear();
            let is_obsolete = !has_part || timeouts > 100;
            let mut expected = newer.filter(|_| is_obsolete).unwrap_or(transfer.first);
            let is_held = transfer.cluster.raft(1).snapshots_sent() == [expected];
            if restarts {
                transfer.cluster.restart(3);
                expected = newer.unwrap_or(transfer.first);
            }
            let resumes = has_part && !restarts && expected == transfer.first;
            let installed = transfer.finish(|transfer| {
                transfer.wait(MAX / 2);
                let starts_over = |message: &Message| match &message.body {
                    Body::InstallSnapshot { chunk, .. } => chunk.head.is_some(),
                    _ => false,
                };
                assert!(!resumes || !transfer.link.iter().any(starts_over));
            });
            if !is_held || installed != expected {
                wrong.push((timeouts, has_files, has_part, has_newer, restarts));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

/// The follower answers every message before the next heartbeat, so no heartbeat finds the transfer
/// stalled with nothing acknowledged.
#[test]
fn a_follower_that_had_no_space_starts_over_with_the_latest_snapshot() {
    let mut wrong = Vec::new();
    for timeouts in [1, 4, 64] {
        for bits in 0..8 {
            let [has_files, has_part, has_newer] = [1, 2, 4].map(|bit| bits & bit > 0);
            let mut transfer = Transfer::after(2 * usize::from(has_part), has_files);
            let cluster = &mut transfer.cluster;
            cluster.with_raft(3, |raft, _| raft.abandon_reception());
            for _ in 0..=timeouts {
                transfer.wait(MAX);
                while !transfer.link.is_empty() {
                    transfer.deliver_chunk();
                }
            }
            transfer.wait(MAX);
            let newer = has_newer.then(|| transfer.take_snapshot());
            let cluster = &mut transfer.cluster;
            cluster.with_raft(3, |raft, _| raft.resume_snapshots());
            if transfer.finish(|_| ()) != newer.unwrap_or(transfer.first) {
                wrong.push((timeouts, has_files, has_part, has_newer));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

/// A loss check overtakes the first chunks, so the follower reports zero bytes. That reply arrives
/// late, or a second time, when the follower has a part and the leader has a newer snapshot.
#[test]
fn an_outdated_reply_of_zero_bytes_does_not_cost_a_follower_its_part() {
    let mut wrong = Vec::new();
    for bits in 0..16 {
        let [has_files, is_duplicate, chunks_leave_later, is_stalled] =
            [1, 2, 4, 8].map(|bit| bits & bit > 0);
        let mut transfer = Transfer::after(0, has_files);
        transfer.wait(MAX * 2);
        let zero = transfer.answer_loss_check();
        if is_duplicate {
            transfer.cluster.arrive(zero.clone());
            transfer.route();
        }
        if chunks_leave_later {
            transfer.wait(MAX);
        }
        (0..2).for_each(|_| transfer.deliver_chunk());
        transfer.take_snapshot();
        if is_stalled {
            transfer.wait(MAX * 2);
        }
        transfer.cluster.arrive(zero);
        transfer.route();
        if transfer.finish(|_| ()) != transfer.first {
            wrong.push((has_files, is_duplicate, chunks_leave_later, is_stalled));
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn a_follower_that_has_lost_only_the_end_of_its_part_resumes_it() {
    let mut transfer = Transfer::after(3, true);
    transfer.take_snapshot();
    transfer.wait(MAX * 2);
    let mut reply = transfer.answer_loss_check();
    if let Body::SnapshotReply { received, .. } = &mut reply.body {
        *received = 100;
    }
    transfer.link.clear();
    transfer.cluster.arrive(reply);
    transfer.route();
    let resent = transfer.link.iter().find_map(|sent| match &sent.body {
        Body::InstallSnapshot { chunk, .. } => Some((chunk.last, chunk.offset)),
        _ => None,
    });
    assert_eq!(resent, Some((transfer.first, 100)));
}

/// The follower keeps this buffer as its latest snapshot.
#[test]
fn a_snapshot_that_is_received_into_memory_has_no_spare_capacity() {
    let mut transfer = Transfer::after(0, false);
    transfer.finish(|_| ());
    let data = transfer.cluster.raft(3).snapshot().unwrap().data.clone();
    drop(transfer);
    assert_eq!(data.try_into_mut().unwrap().capacity(), SNAPSHOT_BYTES);
}

#[test]
fn a_silent_follower_stops_delaying_compaction() {
    // The acknowledged chunks, the silence in election timeouts, and whether the leader compacts.
    let table = [
        (0, 2, false),
        (0, 4, true),
        (2, 4, false),
        (2, 49, false),
        (2, 51, true),
    ];
    let observed = table.map(|(chunks, timeouts, _)| {
        let mut transfer = Transfer::after(chunks, false);
        transfer.wait(MAX * timeouts);
        transfer.fill_log();
        (chunks, timeouts, transfer.cluster.raft(1).wants_snapshot())
    });
    assert_eq!(observed, table);
}

/// On an ordered link such as TCP, heartbeats queue behind the chunks, so the follower is silent
/// for as long as one chunk takes.
#[test]
fn a_transfer_over_a_slow_link_finishes_although_the_leader_compacts() {
    for has_files in [false, true] {
        for timeouts_per_chunk in [1, 10, 90] {
            let mut transfer = Transfer::after(1, has_files);
            let installed = transfer.finish(|transfer| {
                transfer.take_snapshot();
                transfer.wait(MAX * timeouts_per_chunk);
            });
            assert_eq!(installed, transfer.first);
        }
    }
}

/// Such a read would fail, and make the leader restart its transfers to other followers too.
#[test]
fn a_slow_disk_leaves_no_queued_read_of_a_released_snapshot() {
    for chunks in [0, 2] {
        let mut transfer = Transfer::after(chunks, true);
        transfer.fill_log();
        let cluster = &mut transfer.cluster;
        (0..2).for_each(|_| cluster.heartbeat(1));
        let newer = cluster.snapshot(1, SNAPSHOT_BYTES);
        cluster.pass(MAX * 101);
        cluster.heartbeat(1);
        let reads = cluster.with_raft(1, |raft, _| raft.take_chunks_to_send());
        assert_eq!(Vec::from_iter(reads.iter().map(|read| read.last)), [newer]);
    }
}

/// Delayed entries reach the follower in the middle of the transfer.
#[test]
fn a_follower_forgets_a_part_that_its_own_snapshot_covers() {
    for is_covered in [false, true] {
        let mut transfer = Transfer::after(0, false);
        let sent = transfer.take_snapshot();
        transfer.link.clear();
        transfer.wait(MAX * 2);
        transfer.deliver_chunk();
        let cluster = &mut transfer.cluster;
        let own = sent.index - u64::from(!is_covered);
        cluster.inject(3, 1, 1, append(&[], &vec![1; own as usize], own));
        assert!(cluster.raft(3).snapshot_received().is_some());
        cluster.snapshot(3, 10);
        assert_eq!(cluster.raft(3).snapshot_received().is_none(), is_covered);
    }
}
