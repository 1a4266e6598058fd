use super::DiskEvent::{HoldsBackCommits, ReleasesCommits};
use super::*;

const HEARTBEAT_MS: u64 = 20;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[derive(Default)]
struct Leader {
    held: HeldCommits,
    now: Time,
    snapshot_began: Option<Time>,
}

impl Leader {
    /// Performs `count` writes of `write_ms` each. The followers wait for the last `wait_ms` of
    /// each write. Returns the events.
    fn writes(&mut self, count: u64, write_ms: u64, wait_ms: u64) -> Vec<DiskEvent> {
        let mut events = Vec::new();
        for tick in 0..count * write_ms / HEARTBEAT_MS {
            let writing = tick * HEARTBEAT_MS % write_ms;
            let sample = Sample {
                followers_wait: writing >= write_ms - wait_ms,
                writing: ms(writing),
                taking_snapshot: self.now.since(self.snapshot_began.unwrap_or(self.now)),
            };
            events.extend(self.held.sample(self.now, sample));
            self.now = self.now + ms(HEARTBEAT_MS);
        }
        events
    }
}

#[test]
fn a_disk_is_reported_once_while_it_keeps_the_followers_waiting() {
    for (write_ms, wait_ms) in [(100, 40), (1000, 300), (8000, 7000)] {
        let mut leader = Leader::default();
        assert_eq!(leader.writes(8000 / write_ms, write_ms, wait_ms), []);
        assert_eq!(leader.held.reported(), None);
        let events = leader.writes(80_000 / write_ms, write_ms, wait_ms);
        assert_eq!(events, [HoldsBackCommits]);
        assert_eq!(leader.held.reported(), Some(ms(write_ms - HEARTBEAT_MS)));
        // Shorter waits would not start a report, but do not end one either.
        assert_eq!(leader.writes(60, 1000, 40), []);
        assert_eq!(leader.writes(90, 100, 0), [ReleasesCommits]);
        assert_eq!(leader.held.reported(), None);
    }
}

#[test]
fn short_waits_are_not_reported() {
    assert_eq!(Leader::default().writes(600, 1000, 200), []);
}

#[test]
fn separate_bursts_are_not_reported() {
    for (count, write_ms) in [(1, 60_000), (2, 8000), (8, 1000)] {
        let mut leader = Leader::default();
        for _ in 0..10 {
            assert_eq!(leader.writes(count, write_ms, write_ms), []);
            assert_eq!(leader.writes(80, 100, 0), []);
        }
    }
}

#[test]
fn one_long_snapshot_is_not_reported_but_a_series_of_them_is() {
    for (snapshots, expected) in [(1, vec![]), (4, vec![HoldsBackCommits])] {
        let (mut leader, mut events) = (Leader::default(), Vec::new());
        for _ in 0..snapshots {
            leader.snapshot_began = Some(leader.now);
            events.extend(leader.writes(120, 1000, 500));
        }
        leader.snapshot_began = None;
        events.extend(leader.writes(2, 1000, 500));
        assert_eq!(events, expected);
    }
}

#[test]
fn stepping_down_ends_the_report() {
    let mut leader = Leader::default();
    assert_eq!(leader.writes(20, 1000, 500), [HoldsBackCommits]);
    assert_eq!(leader.held.reset(), Some(ReleasesCommits));
    assert_eq!((leader.held.reset(), leader.held.reported()), (None, None));
    assert_eq!(leader.writes(8, 1000, 500), []);
}
