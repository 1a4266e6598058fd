//! Section 7, InstallSnapshot in chunks: how the leader reacts to each reply.

use biglock::Message;
use biglock::raft::{Body, HeartbeatRound, Position};
use biglock_doubles::cluster::Cluster;

/// A leader that has sent the first chunks of a snapshot to server 3, and lost them. The first
/// chunk has 256 bytes, because it includes the members, and the others have 400.
struct Sending {
    cluster: Cluster,
    last: Position,
    /// The round that the replies name.
    beat: HeartbeatRound,
}

const HEAD: u64 = 256;

fn sending() -> Sending {
    let mut cluster = Cluster::with(3, |settings| {
        settings.keep_entries = 0;
        settings.max_payload = 400;
        settings.max_in_flight = 2;
    });
    cluster.time_out(1);
    cluster.deliver_without(&[3]);
    let last = cluster.snapshot(1, 5000);
    cluster.heartbeat(1);
    let sent: Vec<_> = cluster.between(1, 3).iter().filter_map(as_chunk).collect();
    assert_eq!(sent, [(0, true), (HEAD, false), (HEAD + 400, false)]);
    let beat = latest_round(&cluster);
    cluster.wire.clear();
    Sending {
        cluster,
        last,
        beat,
    }
}

/// The round of the latest chunk or loss check.
fn latest_round(cluster: &Cluster) -> HeartbeatRound {
    let beat = |message: &Message| match message.body {
        Body::InstallSnapshot { beat, .. } => Some(beat),
        _ => None,
    };
    cluster.sent.iter().rev().find_map(beat).unwrap()
}

/// The offset of each chunk, and whether it includes the metadata.
fn as_chunk(message: &Message) -> Option<(u64, bool)> {
    match &message.body {
        Body::InstallSnapshot { chunk, .. } => Some((chunk.offset, chunk.head.is_some())),
        _ => None,
    }
}

impl Sending {
    /// Server 3 confirms `received` bytes. Returns the chunks that are sent in response.
    fn has(&mut self, received: u64) -> Vec<(u64, bool)> {
        let (last, beat) = (self.last, self.beat);
        let body = Body::SnapshotReply {
            last,
            received,
            beat,
        };
        let messages = self.cluster.inject(1, 3, 1, body);
        messages.iter().filter_map(as_chunk).collect()
    }

    /// The offset and length of the chunk in the next heartbeat.
    fn heartbeat(&mut self) -> Vec<(u64, usize)> {
        self.cluster.heartbeat(1);
        let as_chunk = |m: &Message| match &m.body {
            Body::InstallSnapshot { chunk, .. } => Some((chunk.offset, chunk.bytes.len())),
            _ => None,
        };
        let chunks = self.cluster.between(1, 3);
        let is_heartbeat = |m: &Message| matches!(m.body, Body::AppendEntries { .. });
        assert!(chunks.iter().any(is_heartbeat));
        let chunks = chunks.iter().filter_map(as_chunk).collect();
        self.cluster.wire.clear();
        chunks
    }
}

/// A slow link may still carry the chunks, so no time shows that they are lost. The reply to a loss
/// probe does, unless chunks have left after that probe.
#[test]
fn chunks_are_sent_again_only_if_a_loss_probe_shows_a_gap() {
    let mut sending = sending();
    assert_eq!(sending.has(HEAD), []);
    assert_eq!(sending.heartbeat(), [], "the next is under way");
    for _ in 0..20 {
        assert_eq!(sending.heartbeat(), [(HEAD + 800, 0)]);
    }
    sending.beat = latest_round(&sending.cluster);
    assert_eq!(sending.has(HEAD), [(HEAD, false)]);
    for _ in 0..19 {
        assert_eq!(sending.has(HEAD), [], "the reply to another probe");
    }
}

/// A follower confirms only what it has written. A reply to a probe would report the rest as lost.
#[test]
fn a_slow_disk_of_the_follower_causes_no_repetition() {
    let Sending { mut cluster, .. } = sending();
    cluster.with_raft(3, |raft, _| raft.store_snapshots(0, None));
    let chunks = |cluster: &Cluster| {
        let has_data = |m: &&Message| match &m.body {
            Body::InstallSnapshot { chunk, .. } => !chunk.bytes.is_empty(),
            _ => false,
        };
        cluster.sent.iter().filter(has_data).cloned().collect()
    };
    let first: Vec<Message> = chunks(&cluster);
    cluster.wire.clone_from(&first);
    for _ in 0..20 {
        cluster.deliver_all();
        cluster.heartbeat(1);
    }
    assert_eq!(chunks(&cluster), first);
}

#[test]
fn each_reply_allows_as_many_new_bytes_as_it_confirms() {
    let mut sending = sending();
    // 1,056 bytes are in flight. The limit is 800 bytes beyond the confirmed ones.
    assert_eq!(sending.has(HEAD), []);
    assert_eq!(sending.has(HEAD + 400), [(HEAD + 800, false)]);
    assert_eq!(sending.has(HEAD + 1200).len(), 2, "both that fit");
}

/// Replies without progress mean that the next chunk was lost. After one or two replies it may only
/// be delayed.
#[test]
fn a_chunk_is_sent_again_after_three_replies_without_progress() {
    let mut sending = sending();
    assert_eq!(sending.has(HEAD), []);
    assert_eq!(sending.has(HEAD), []);
    assert_eq!(sending.has(HEAD), []);
    let again = sending.has(HEAD);
    assert_eq!(again[0], (HEAD, false), "{again:?}");
    // The first chunk was lost. It has the metadata for the others.
    let mut sending = self::sending();
    assert_eq!(sending.has(0), []);
    assert_eq!(sending.has(0), []);
    assert_eq!(sending.has(0)[0], (0, true));
    // Progress resets the counter.
    let mut sending = self::sending();
    for received in [HEAD, HEAD, HEAD, HEAD + 400, HEAD + 400, HEAD + 400] {
        let sent = sending.has(received);
        assert!(
            sent.iter().all(|(offset, _)| *offset > received),
            "{sent:?}"
        );
    }
    assert_eq!(sending.has(HEAD + 400)[0], (HEAD + 400, false));
}

/// A follower that confirms nothing was restarted and gets everything again. A reply with fewer
/// bytes than before is late, unless the follower was silent since the last heartbeat.
#[test]
fn a_lower_confirmation_means_a_restart_or_a_late_reply() {
    let mut sending = sending();
    sending.has(HEAD + 400);
    assert_eq!(sending.has(HEAD), [], "an answer that was overtaken");
    assert_eq!(sending.has(0)[0], (0, true), "it was restarted");

    let mut sending = self::sending();
    sending.has(HEAD + 400);
    sending.heartbeat();
    let again = sending.has(HEAD);
    assert_eq!(
        again.first(),
        Some(&(HEAD, false)),
        "the follower was silent since the heartbeat, so the lost bytes are sent again"
    );

    let mut sending = self::sending();
    sending.has(HEAD + 400);
    sending.heartbeat();
    assert_eq!(sending.has(0)[0], (0, true));
}

/// Even with the smallest limit, no snapshot is due if nothing new was applied.
#[test]
fn no_snapshot_is_due_without_new_entries() {
    let mut cluster = Cluster::with(1, |settings| {
        settings.snapshot_every = 0;
        settings.keep_entries = 0;
    });
    cluster.elect(1);
    assert!(cluster.raft(1).wants_snapshot());
    cluster.snapshot(1, 0);
    assert!(!cluster.raft(1).wants_snapshot());
}
