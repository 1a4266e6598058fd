use super::DiskEvent::{Hangs, IsSlow, Recovered};
use super::*;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A disk, with the timer of the leader thread.
#[derive(Default)]
struct Disk {
    watch: DiskWatch,
    now: Time,
}

impl Disk {
    fn pass(&mut self, millis: u64) {
        let end = self.now + ms(millis);
        while let Some(due) = self.watch.due().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.watch.update(self.now);
            assert!(self.watch.due().is_none_or(|next| next > self.now));
        }
        self.now = end;
    }

    /// Short writes that take these times, each followed by a pause. Returns the events.
    fn writes(&mut self, times: &[u64], pause: u64) -> Vec<DiskEvent> {
        for millis in times {
            self.watch.write_begins(self.now, 0);
            self.pass(*millis);
            self.watch.write_ends(self.now);
            self.pass(pause);
        }
        std::mem::take(&mut self.watch.events)
    }
}

#[test]
fn single_slow_writes_are_only_counted() {
    let mut disk = Disk::default();
    assert_eq!(disk.writes(&[500, 500, 100, 500, 500, 1], 0), []);
    assert_eq!(disk.watch.slow_writes, 4);
}

#[test]
fn a_slow_disk_is_logged_once_however_rare_its_writes_are() {
    for pause in [0, 60_000] {
        let mut disk = Disk::default();
        assert_eq!(disk.writes(&[200; 20], pause), [IsSlow(ms(200))]);
        assert_eq!(disk.watch.condition, DiskCondition::Slow);
        assert_eq!(disk.writes(&[1; 5], 1000), [Recovered]);
    }
}

/// The `biglock` binary prints all of these events, so the watch itself must keep them rare.
#[test]
fn a_flapping_disk_logs_little_and_never_ends_on_a_false_all_clear() {
    const STEPS: [(u64, u64); 5] = [(1, 0), (1, 3000), (150, 0), (1100, 0), (1100, 3000)];
    const LENGTH: u32 = 7;
    for sequence in 0..STEPS.len().pow(LENGTH) {
        let (mut disk, mut log) = (Disk::default(), Vec::new());
        for place in 0..LENGTH {
            let (write, pause) = STEPS[sequence / STEPS.len().pow(place) % STEPS.len()];
            log.extend(disk.writes(&[write], pause));
            let is_healthy = disk.watch.condition == DiskCondition::Healthy;
            assert_eq!(matches!(log.last(), None | Some(Recovered)), is_healthy);
            let periods = disk.now.since(Time::ZERO).as_secs() / RECOVERY_TIME.as_secs();
            assert!(log.len() as u64 <= 3 * periods + 2, "{log:?}");
        }
        disk.watch.write_begins(disk.now, 0);
        disk.pass(60_000);
        log.extend(disk.watch.take_events());
        assert_eq!(log.last(), Some(&Hangs(HUNG)), "sequence {sequence}");
    }
}

#[test]
fn a_disk_that_hangs_again_and_again_is_logged_once() {
    let mut disk = Disk::default();
    assert_eq!(disk.writes(&[5000, 1, 5000, 5000, 1], 10), [Hangs(HUNG)]);
    assert_eq!(disk.writes(&[1], 3000), [Recovered]);
    // An idle disk needs no further write to recover from a single one.
    assert_eq!(disk.writes(&[5000], 3000), [Hangs(HUNG), Recovered]);
}

#[test]
fn a_long_write_may_take_longer() {
    let mut disk = Disk::default();
    disk.watch.write_begins(disk.now, 50_000_000);
    disk.pass(5000);
    disk.watch.write_ends(disk.now);
    assert_eq!((disk.watch.slow_writes, disk.watch.events), (0, vec![]));
}

#[test]
fn each_access_of_the_transfer_thread_has_its_own_time() {
    let mut disk = Disk::default();
    disk.watch.accesses_begin(disk.now, 3, 0);
    for millis in [900, 900, 1500] {
        assert_eq!(disk.watch.events, []);
        disk.pass(millis);
        disk.watch.accesses_end(disk.now, 1);
    }
    disk.pass(3000);
    assert_eq!(disk.watch.events, [Hangs(HUNG), Recovered]);
}
