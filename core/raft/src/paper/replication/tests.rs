//! How replies change the leader's view of a follower, for each way of sending.

use super::*;
use crate::{Members, Position, Term};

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
fn a_snapshot_without_progress_is_probed_and_not_sent_again() {
    let heartbeat = |follower: &mut Progress, latest| {
        follower.switch_snapshot(&snapshot(latest), None, false);
        follower.loss_check()
    };
    let sending = |confirmed| {
        let mut follower = asked();
        follower.begin_snapshot(snapshot(6), None);
        if let ProgressState::Snapshot { acked, sent, .. } = &mut follower.sending {
            (*acked, *sent) = (confirmed, Some(9));
        }
        assert_eq!(heartbeat(&mut follower, 8), None);
        assert_eq!(state(&follower), (6, confirmed, Some(9), true));
        follower
    };
    // After the second heartbeat without progress, the latest snapshot replaces the current one.
    let mut follower = sending(0);
    assert_eq!(heartbeat(&mut follower, 8), None);
    assert_eq!(state(&follower), (8, 0, None, true));
    // The current one is continued if a part has arrived, or if the other one is not newer.
    for (confirmed, latest) in [(4, 8), (0, 5)] {
        let mut follower = sending(confirmed);
        let check = heartbeat(&mut follower, latest).unwrap();
        assert_eq!((check.offset, check.bytes.len()), (9, 0));
        assert_eq!(state(&follower), (6, confirmed, Some(9), true));
    }
}
