//! Section 7 and figure 13: InstallSnapshot, and how the receiver installs the chunks.

use std::time::Duration;

use biglock::raft::{AppendResult, Body, Chunk, HeartbeatRound, Members, Position, SnapshotHead};
use biglock::{Message, NodeId, Term, Time};
use biglock_doubles::cluster::{Cluster, HEARTBEAT, MAX, append, matched};

use super::section_7_snapshots::{behind, behind_with, cluster, data, is_chunk, offsets, set};

/// "The leader uses a new RPC called InstallSnapshot to send snapshots": "invoked by leader to send
/// chunks of a snapshot to a follower. Leaders always send chunks in order." (figure 13)
#[test]
fn snapshot_chunks_are_sent_in_order_and_fit_the_transport() {
    let mut cluster = behind(3000);
    cluster.heartbeat(1);
    cluster.deliver_all();
    let mut end = 0;
    for message in cluster.sent.iter().filter(|m| is_chunk(m)) {
        let Body::InstallSnapshot { chunk, .. } = &message.body else {
            continue;
        };
        let head = chunk
            .head
            .as_ref()
            .map_or(0, |head| head.members.size() + 64);
        assert!(
            chunk.bytes.len() + head <= 400,
            "{} bytes",
            chunk.bytes.len()
        );
        assert_eq!(
            chunk.head.is_some(),
            chunk.offset == 0,
            "with the first chunk alone"
        );
        assert_eq!(chunk.offset, end);
        end += chunk.bytes.len() as u64;
    }
    assert_eq!(end, 3000);
}

/// The chunks are not sent all at once: the number in flight is limited.
#[test]
fn the_snapshot_chunks_in_flight_are_limited() {
    let mut cluster = behind_with(100_000, |settings| {
        set(settings);
        settings.max_in_flight = 3;
    });
    cluster.heartbeat(1);
    let mut max_in_flight = 0;
    while !cluster.wire.is_empty() {
        max_in_flight = max_in_flight.max(cluster.wire.iter().filter(|m| is_chunk(m)).count());
        let (from, to) = (cluster.wire[0].from.0, cluster.wire[0].to.0);
        cluster.deliver(from, to);
    }
    assert!((2..=5).contains(&max_in_flight), "{max_in_flight}");
    assert_eq!(data(&cluster, 3).len(), 100_000);
}

/// "If existing log entry has same index and term as snapshot's last included entry, retain log
/// entries following it and reply." (figure 13, 6)
#[test]
fn entries_that_follow_the_snapshot_are_retained() {
    let mut cluster = cluster(3);
    cluster.inject(1, 2, 1, append(&[], &[1, 1, 1, 1], 0));
    let reply = cluster.inject(1, 3, 2, whole(2, 1));
    assert_eq!(reply[0].body, matched(2));
    assert_eq!(
        (cluster.log(1), cluster.end(1), cluster.commit(1)),
        (vec![1, 1], 4, 2)
    );
    assert_eq!(
        (
            cluster.stored(1).log.first(),
            cluster.stored(1).log.iter().count()
        ),
        (3, 2)
    );
    cluster.restart(1);
    assert_eq!((cluster.log(1), cluster.end(1)), (vec![1, 1], 4));
}

/// "Discard the entire log." (figure 13, 7)
#[test]
fn a_log_that_does_not_contain_the_snapshots_end_is_discarded() {
    for own in [&[1, 1, 1, 1][..], &[1], &[]] {
        let mut cluster = cluster(3);
        cluster.inject(1, 2, 1, append(&[], own, 0));
        let reply = cluster.inject(1, 2, 3, whole(2, 3));
        assert_eq!(reply[0].body, matched(2), "{own:?}");
        assert_eq!(
            (cluster.log(1), cluster.end(1), cluster.commit(1)),
            (vec![], 2, 2)
        );
        assert_eq!(cluster.stored(1).log.iter().count(), 0);
        cluster.restart(1);
        assert_eq!((cluster.end(1), cluster.commit(1)), (2, 2));
    }
}

fn head(index: u64, term: u64, length: u64) -> SnapshotHead {
    SnapshotHead {
        last: Position {
            index,
            term: Term(term),
        },
        time: Time::ZERO,
        members: Members::voting((1..=3).map(NodeId)),
        length,
    }
}

/// A chunk of the snapshot `0, 1, 2, .. 9`.
fn chunk_of(index: u64, term: u64, from: u64, to: u64) -> Body {
    let head = head(index, term, 10);
    Body::InstallSnapshot {
        chunk: Chunk {
            last: head.last,
            head: (from == 0).then_some(head),
            offset: from,
            bytes: (from as u8..to as u8).collect::<Vec<u8>>().into(),
        },
        beat: HeartbeatRound::default(),
    }
}

pub fn whole(index: u64, term: u64) -> Body {
    chunk_of(index, term, 0, 10)
}

/// The number of bytes that the follower confirms.
fn received(replies: &[Message]) -> u64 {
    match replies {
        [one] => match one.body {
            Body::SnapshotReply { received, .. } => received,
            ref other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

/// "Reply and wait for more data chunks if done is false" (figure 13, 4): duplicate chunks, early
/// chunks, and chunks of an older snapshot do no harm.
#[test]
fn snapshot_chunks_may_be_duplicated_and_reordered() {
    let mut cluster = cluster(3);
    assert_eq!(
        received(&cluster.inject(1, 2, 1, chunk_of(5, 1, 4, 8))),
        0,
        "too early"
    );
    assert_eq!(received(&cluster.inject(1, 2, 1, chunk_of(5, 1, 0, 4))), 4);
    assert_eq!(
        received(&cluster.inject(1, 2, 1, chunk_of(5, 1, 0, 4))),
        4,
        "again"
    );
    assert_eq!(
        received(&cluster.inject(1, 2, 1, chunk_of(5, 1, 8, 10))),
        4,
        "too early"
    );
    assert_eq!(received(&cluster.inject(1, 2, 1, chunk_of(5, 1, 4, 8))), 8);
    assert_eq!(
        received(&cluster.inject(1, 2, 1, chunk_of(5, 1, 4, 8))),
        8,
        "again"
    );
    assert_eq!(
        received(&cluster.inject(1, 2, 1, chunk_of(5, 1, 0, 4))),
        8,
        "the first again"
    );
    assert!(cluster.raft(1).snapshot().is_none());
    let done = cluster.inject(1, 2, 1, chunk_of(5, 1, 8, 10));
    assert_eq!(done[0].body, matched(5));
    assert_eq!(data(&cluster, 1).as_ref(), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    let late = cluster.inject(1, 2, 1, chunk_of(5, 1, 0, 4));
    assert_eq!(late[0].body, matched(5), "after it is done");
}

/// "Discard any existing or partial snapshot with a smaller index" (figure 13, 5).
#[test]
fn a_later_snapshot_replaces_a_partial_one() {
    let mut cluster = cluster(3);
    cluster.inject(1, 2, 1, chunk_of(5, 1, 0, 4));
    assert_eq!(received(&cluster.inject(1, 2, 1, chunk_of(9, 1, 0, 4))), 4);
    // Late chunks of the first snapshot, including the one with the metadata.
    let late = received(&cluster.inject(1, 2, 1, chunk_of(5, 1, 0, 4)));
    assert_eq!(late, 0, "an earlier one takes no later one's place");
    assert_eq!(received(&cluster.inject(1, 2, 1, chunk_of(5, 1, 4, 8))), 0);
    assert_eq!(received(&cluster.inject(1, 2, 1, chunk_of(9, 1, 4, 8))), 8);
    cluster.inject(1, 2, 1, chunk_of(9, 1, 8, 10));
    assert_eq!((cluster.end(1), cluster.commit(1)), (9, 9));
}

/// "Leaders always send chunks in order", each its own: a partial snapshot is dropped when its
/// leader's term ends, and does not block an earlier snapshot of the next leader.
#[test]
fn a_partial_snapshot_is_dropped_at_the_end_of_its_term() {
    for campaigns in [false, true] {
        let mut cluster = cluster(3);
        cluster.inject(1, 2, 1, chunk_of(9, 1, 0, 4));
        if campaigns {
            cluster.time_out(1);
        }
        assert_eq!(
            received(&cluster.inject(1, 3, 2, chunk_of(5, 1, 0, 4))),
            4,
            "the chunk of the new leader is taken"
        );
        cluster.inject(1, 3, 2, chunk_of(5, 1, 4, 10));
        assert_eq!((cluster.end(1), cluster.commit(1)), (5, 5));
    }
}

/// A late chunk of an installed snapshot does not affect the next snapshot, half of which has
/// arrived.
#[test]
fn a_late_chunk_of_an_installed_snapshot_does_not_affect_the_next_one() {
    let mut cluster = cluster(3);
    cluster.inject(1, 2, 1, whole(5, 1));
    assert_eq!(cluster.commit(1), 5);
    assert_eq!(received(&cluster.inject(1, 2, 1, chunk_of(9, 1, 0, 4))), 4);
    cluster.inject(1, 2, 1, chunk_of(5, 1, 4, 10));
    let received = received(&cluster.inject(1, 2, 1, chunk_of(9, 1, 4, 8)));
    assert_eq!(received, 8, "the first half of the next one is still there");
}

/// "Reply immediately if term < currentTerm" (figure 13, 1).
#[test]
fn a_snapshot_of_a_stale_leader_is_refused() {
    let mut cluster = cluster(3);
    cluster.inject(1, 2, 5, append(&[], &[], 0));
    let reply = cluster.inject(1, 3, 4, whole(5, 4));
    let stale = |body: &Body| {
        matches!(
            body,
            Body::AppendReply {
                answer: AppendResult::Stale,
                ..
            }
        )
    };
    assert!(stale(&reply[0].body) && reply[0].term == Term(5));
    assert!(cluster.raft(1).snapshot().is_none());
    assert_eq!(cluster.leader(1), Some(2));
}

/// InstallSnapshot comes from the leader, so it resets the election timeout, and a long transfer
/// starts no election.
#[test]
fn snapshot_chunks_reset_the_election_timeout() {
    let mut cluster = behind(20_000);
    let end = cluster.now + MAX * 5;
    cluster.run(HEARTBEAT / 2, end, &[]);
    assert_eq!((cluster.leaders(), cluster.term(3)), (vec![1], 1));
    assert_eq!(data(&cluster, 3).len(), 20_000);
}

/// "The snapshot may contain ... information not already in the recipient's log", or else
/// "describes a prefix of its log (due to retransmission or by mistake)": then later entries stay,
/// and no index decreases.
#[test]
fn a_snapshot_of_committed_entries_changes_nothing() {
    let mut cluster = cluster(3);
    cluster.inject(1, 2, 1, append(&[], &[1, 1, 1], 3));
    let before = (
        cluster.log(1),
        cluster.commit(1),
        cluster.raft(1).latest_write(),
    );
    let reply = cluster.inject(1, 2, 1, whole(2, 1));
    assert!(matches!(
        reply[0].body,
        Body::AppendReply { answer: AppendResult::Matched(i), .. } if i >= 2
    ));
    assert_eq!(
        (
            cluster.log(1),
            cluster.commit(1),
            cluster.raft(1).latest_write()
        ),
        before
    );
}

/// The snapshot arrives completely, whichever chunks are lost, duplicated or reordered.
#[test]
fn a_snapshot_arrives_over_an_unreliable_network() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut cluster = behind(5000);
        let mut rounds = 0;
        while cluster.end(3) < 6 {
            rounds += 1;
            assert!(rounds < 500, "seed {seed}");
            cluster.heartbeat(1);
            for _ in 0..cluster.wire.len() * 2 {
                if cluster.wire.is_empty() {
                    break;
                }
                let message = cluster.wire.swap_remove(random.usize(..cluster.wire.len()));
                match random.u32(..4) {
                    0 => {}
                    1 => cluster.arrive_and_stay(message),
                    _ => cluster.arrive(message),
                }
            }
        }
        assert_eq!(data(&cluster, 3), data(&cluster, 1), "seed {seed}");
    }
}

/// Confirmed chunks are not sent again: after a silence the leader continues where the follower is.
#[test]
fn a_snapshot_transfer_resumes_after_the_last_confirmed_chunk() {
    let mut cluster = behind(3000);
    cluster.heartbeat(1);
    // Deliver the probe, its refusal and the first chunks. Then the network fails.
    cluster.deliver(1, 3);
    cluster.deliver(3, 1);
    let sent = offsets(&cluster);
    assert!(sent.len() > 4);
    for _ in 0..3 {
        cluster.deliver(1, 3);
    }
    let has = 3000.min(offsets(&cluster)[0]);
    cluster.lose(|m| m.from.0 == 1);
    cluster.deliver_all();
    cluster.wire.clear();
    cluster.heartbeat(1);
    cluster.heartbeat(1);
    let again = offsets(&cluster);
    assert!(
        again.iter().all(|&offset| offset >= has),
        "{again:?}, it has {has}"
    );
    cluster.deliver_all();
    assert_eq!(data(&cluster, 3).len(), 3000);
}

/// A follower that restarts during the transfer has lost its part, and receives everything again.
#[test]
fn a_follower_that_restarts_gets_the_snapshot_from_the_beginning() {
    let mut cluster = behind(3000);
    cluster.heartbeat(1);
    cluster.deliver(1, 3);
    cluster.deliver(3, 1);
    for _ in 0..3 {
        cluster.deliver(1, 3);
    }
    cluster.deliver(3, 1);
    cluster.restart(3);
    cluster.wire.clear();
    for _ in 0..4 {
        cluster.heartbeat(1);
        cluster.deliver_all();
    }
    let all = cluster.raft(3).snapshot().is_some();
    assert!(all, "it gets all of the snapshot once more");
    assert_eq!(data(&cluster, 3), data(&cluster, 1));
}

/// If a chunk is lost and later ones arrive, it is sent again immediately, not at the next
/// heartbeat.
#[test]
fn a_lost_chunk_is_sent_again_when_later_ones_arrive() {
    let mut cluster = behind_with(30_000, |settings| {
        set(settings);
        settings.max_in_flight = 8;
    });
    let (mut heartbeats, mut sent) = (0, 0);
    while cluster.end(3) == 0 {
        cluster.heartbeat(1);
        heartbeats += 1;
        while !cluster.wire.is_empty() {
            let message = cluster.wire.remove(0);
            sent += u64::from(is_chunk(&message));
            if !is_chunk(&message) || sent % 25 != 0 {
                cluster.arrive(message);
            }
        }
    }
    assert_eq!(data(&cluster, 3), data(&cluster, 1));
    // Five chunks are lost. The last one has no later chunk, so it waits for a heartbeat, and then
    // for another one.
    assert!(heartbeats <= 3, "{heartbeats} heartbeats");
    let chunks = 30_000 / 400;
    assert!(sent < chunks * 2, "{sent} for {chunks}");
}

/// The leader takes another snapshot during the transfer: the follower receives the first one
/// completely, never a mixture, and then the missing entries.
#[test]
fn a_snapshot_in_transfer_is_completed_before_a_newer_one() {
    let mut cluster = behind(3000);
    cluster.heartbeat(1);
    cluster.deliver(1, 3);
    cluster.deliver(3, 1);
    cluster.deliver(1, 3);
    cluster.deliver(3, 1);
    cluster.propose(1, b"x");
    cluster.deliver_without(&[3]);
    cluster.snapshot(1, 2000);
    while cluster.end(3) == 0 {
        if cluster.wire.is_empty() {
            cluster.heartbeat(1);
        }
        let (from, to) = (cluster.wire[0].from.0, cluster.wire[0].to.0);
        cluster.deliver(from, to);
    }
    assert_eq!((data(&cluster, 3).len(), cluster.end(3)), (3000, 6));
    cluster.deliver_all();
    // The leader still has the entry after the first snapshot, although the second one covers it.
    assert_eq!((data(&cluster, 3).len(), cluster.end(3)), (3000, 7));
}

/// A snapshot takes longer than the leader needs to write enough for the next one. The follower
/// still catches up, because the leader keeps the entries that it needs next.
#[test]
fn a_follower_that_needs_a_snapshot_catches_up_while_others_write() {
    let mut cluster = Cluster::with(3, |settings| {
        (settings.pre_vote, settings.check_quorum) = (true, true);
        settings.max_payload = 1_100;
        settings.snapshot_every = 100_000;
        settings.keep_entries = 1;
    });
    cluster.elect(1);
    let step = Duration::from_millis(20);
    let mut snapshots = 0;
    for round in 0..300 {
        for _ in 0..20 {
            cluster.propose(1, &[7; 900]);
        }
        let away: &[u64] = if round < 10 { &[3] } else { &[] };
        let until = cluster.now + step;
        cluster.run(Duration::from_millis(5), until, away);
        for id in 1..=3 {
            if cluster.raft(id).wants_snapshot() {
                snapshots += u64::from(id == 1 && round >= 10);
                cluster.snapshot(id, 1_000_000);
            }
        }
        if round > 10 && cluster.end(1) - cluster.end(3) < 10 {
            assert!(snapshots > 0, "no snapshot was taken during the transfer");
            return;
        }
    }
    panic!("it lacks {} entries", cluster.end(1) - cluster.end(3));
}

/// A follower that never answered has no part of the first snapshot, so it gets the latest one. The
/// leader keeps no old snapshot for an unreachable follower.
#[test]
fn a_follower_that_never_answered_gets_the_latest_snapshot() {
    let mut cluster = behind(3000);
    cluster.heartbeat(1);
    assert!(cluster.between(1, 3).iter().any(is_chunk));
    cluster.deliver_without(&[3]);
    for _ in 0..3 {
        cluster.propose(1, b"x");
        cluster.deliver_without(&[3]);
        cluster.snapshot(1, 2000);
        for _ in 0..3 {
            cluster.heartbeat(1);
            cluster.deliver_without(&[3]);
        }
    }
    cluster.heartbeat(1);
    let sent = cluster.between(1, 3);
    let latest = cluster.raft(1).snapshot().map(|snapshot| snapshot.last);
    let sent = sent.iter().find_map(|message| match &message.body {
        Body::InstallSnapshot { chunk, .. } => Some(chunk.last),
        _ => None,
    });
    assert_eq!(
        sent, latest,
        "a follower that never answered gets the latest snapshot"
    );
}
