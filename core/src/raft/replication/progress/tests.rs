//! How replies change the leader's view of a follower, for each way of sending.

use super::*;
use crate::raft::{Members, Position, Term};

/// The leader has eight entries, and probes whether the logs match up to the last one.
fn asked() -> Progress {
    let mut follower = Progress::new(9, Time::ZERO);
    follower.sending = ProgressState::Probing { asked: true };
    follower
}

fn snapshot(index: u64) -> Snapshot {
    let term = Term(1);
    Snapshot {
        last: Position { index, term },
        time: Time::ZERO,
        members: Members::default(),
        data: vec![7; 9].into(),
    }
}

fn is_streaming(follower: &Progress) -> bool {
    matches!(follower.sending, ProgressState::Streaming { .. })
}

/// The confirmed index may be lower than the probed one, because the rest is not durable yet.
#[test]
fn entries_are_streamed_when_the_probed_index_matches() {
    let mut follower = asked();
    follower.record_match(7);
    assert_eq!((follower.matched, follower.next), (7, 9));
    assert!(!is_streaming(&follower));
    follower.record_match(8);
    assert_eq!((follower.matched, follower.next), (8, 9));
    assert!(is_streaming(&follower));
}

#[test]
fn a_late_reply_does_not_lower_the_match() {
    let mut follower = asked();
    follower.record_match(8);
    follower.record_match(3);
    assert_eq!((follower.matched, follower.next), (8, 9));
}

#[test]
fn a_reply_confirms_all_messages_up_to_its_index() {
    let mut follower = asked();
    let in_flight = [3, 5, 9].into();
    follower.sending = ProgressState::Streaming { in_flight };
    follower.record_match(5);
    let in_flight = [9].into();
    assert_eq!(follower.sending, ProgressState::Streaming { in_flight });
}

/// The follower may already have some of the entries that the snapshot covers.
#[test]
fn a_snapshot_is_sent_until_the_follower_has_all_its_entries() {
    let mut follower = asked();
    follower.begin_snapshot(snapshot(6), None);
    follower.record_match(5);
    assert!(!is_streaming(&follower));
    follower.record_match(6);
    assert!(is_streaming(&follower));
}

#[test]
fn a_conflict_is_accepted_only_for_the_latest_probe() {
    let conflict = |prev| Conflict {
        prev,
        term: None,
        first: 1,
    };
    let mut follower = asked();
    follower.matched = 4;
    assert!(follower.expects(conflict(8)));
    assert!(
        !follower.expects(conflict(7)),
        "no probe asked about this index"
    );
    assert!(!follower.expects(conflict(4)), "these are equal");
    follower.stream();
    assert!(follower.expects(conflict(5)));
    assert!(!follower.expects(conflict(4)));
    follower.begin_snapshot(snapshot(6), None);
    assert!(!follower.expects(conflict(8)));
}

/// The index of the snapshot, the confirmed bytes, the sent bytes, and whether the follower is
/// silent.
fn state(follower: &Progress) -> (u64, u64, Option<u64>, bool) {
    match &follower.sending {
        ProgressState::Snapshot {
            snapshot,
            acked,
            sent,
            silent,
            ..
        } => (snapshot.last.index, *acked, *sent, *silent),
        other => panic!("{other:?}"),
    }
}

#[test]
fn unconfirmed_snapshot_chunks_are_sent_again() {
    let mut follower = asked();
    follower.begin_snapshot(snapshot(6), None);
    let latest = snapshot(8);
    let mut set = |a: u64, s: Option<u64>| {
        if let ProgressState::Snapshot { acked, sent, .. } = &mut follower.sending {
            (*acked, *sent) = (a, s);
        }
        follower.resend_chunks(Some(&latest), None);
        state(&follower)
    };
    // After the second heartbeat without progress, the latest snapshot replaces the current one.
    assert_eq!(set(0, Some(9)), (6, 0, Some(9), true));
    assert_eq!(set(0, Some(9)), (8, 0, None, true));
    // If a part has arrived, the current snapshot is continued, even if there is a newer one.
    let newest = snapshot(9);
    let mut follower = asked();
    follower.begin_snapshot(snapshot(6), None);
    if let ProgressState::Snapshot { acked, sent, .. } = &mut follower.sending {
        (*acked, *sent) = (4, Some(9));
    }
    follower.resend_chunks(Some(&newest), None);
    follower.resend_chunks(Some(&newest), None);
    assert_eq!(state(&follower), (6, 4, Some(4), true));
    // An older snapshot never replaces the current one.
    let mut follower = asked();
    follower.begin_snapshot(snapshot(6), None);
    follower.resend_chunks(Some(&snapshot(5)), None);
    follower.resend_chunks(Some(&snapshot(5)), None);
    assert_eq!(state(&follower).0, 6);
}
