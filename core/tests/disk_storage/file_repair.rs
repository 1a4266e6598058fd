//! A node shows the loss of its files, and repairs it with a snapshot after the next write.

mod follower;

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::{fs, io};

use biglock::{
    Applied, Bookmark, BoxError, Bytes, RestoreError, StateMachine, Stopped, WithSnapshotFiles,
};
use biglock_doubles::cluster::append;
use biglock_doubles::disk::Folder;
use biglock_doubles::gate::gate;
use biglock_doubles::{HookedStorage, SharedStorage};

use follower::{Directory, Fate, Follower};

const FILES: [&str; 3] = ["log-", "snapshot-", "identity"];

/// The first pause after an attempt, in seconds.
const PAUSE: u64 = 10;

/// A state machine without data. It counts as on disk if `bookmarks` is set.
#[derive(Clone, Default)]
struct State {
    bookmarks: Option<Arc<Mutex<Vec<Bytes>>>>,
    snapshot_error: Arc<Mutex<Option<io::ErrorKind>>>,
}

impl State {
    fn new(is_on_disk: bool) -> State {
        State {
            bookmarks: is_on_disk.then(Arc::default),
            ..State::default()
        }
    }
}

impl StateMachine for State {
    fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn try_snapshot(&mut self) -> Result<Bytes, BoxError> {
        let error = *self.snapshot_error.lock().unwrap();
        error.map_or(Ok(Bytes::new()), |kind| Err(io::Error::from(kind).into()))
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        let stored = self.bookmarks.as_ref();
        Ok(stored.map(|stored| stored.lock().unwrap().clone()))
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        if let Some(stored) = &self.bookmarks {
            let mut stored = stored.lock().unwrap();
            stored.retain(|_| !bookmark.replaces_earlier);
            stored.push(bookmark.bytes.clone());
        }
        Ok(())
    }
}

/// Deletes a file, and lets the follower find the loss. Attempts are counted from here.
fn lose(follower: &mut Follower, directory: &Directory, prefix: &str) {
    println!("deleting {prefix}");
    assert!(!follower.shows_loss());
    directory.delete(prefix);
    directory.snapshots().attempts = 0;
    follower.pass_seconds(1);
    assert!(follower.shows_loss(), "the status hides the loss");
}

fn after_loss(prefix: &str, state: State) -> (Follower, Directory) {
    let directory = Directory::default();
    let mut follower = Follower::start(directory.storage(), state).used();
    lose(&mut follower, &directory, prefix);
    (follower, directory)
}

fn attempts(directory: &Directory) -> usize {
    directory.snapshots().attempts
}

#[test]
fn an_idle_node_writes_nothing_and_one_write_repairs_its_files() {
    for prefix in FILES {
        for is_on_disk in [false, true] {
            let (mut follower, directory) = after_loss(prefix, State::new(is_on_disk));
            let before = directory.disk.state();
            follower.pass_seconds(3 * PAUSE);
            assert!(directory.disk.state() == before && follower.shows_loss());
            follower.write();
            assert_eq!(attempts(&directory), 1, "the snapshot is due at once");
            follower.write();
            follower.assert_repaired(&directory);
            follower.pass_seconds(3 * PAUSE);
            follower.write();
            assert_eq!(attempts(&directory), 1);
        }
    }
}

#[test]
fn the_repair_waits_until_the_entry_is_applied_and_durable() {
    for is_on_disk in [false, true] {
        let (directory, (opener, writes)) = (Directory::default(), gate::<()>());
        let hangs = Arc::new(AtomicBool::new(false));
        let holds = hangs.clone();
        let storage = HookedStorage::new(directory.storage());
        let storage = storage.on_write(move |inner, outside, batch| {
            if holds.load(SeqCst) {
                writes.wait();
            }
            inner.write(outside, batch)
        });
        let mut follower = Follower::start(storage, State::new(is_on_disk)).used();
        lose(&mut follower, &directory, "log-");
        hangs.store(true, SeqCst);
        follower.write();
        let applied = follower.scripted.node.status().applied_index;
        assert_eq!((applied == 3, attempts(&directory)), (!is_on_disk, 0));
        drop(opener);
        follower.assert_repaired(&directory);
    }
    let (mut follower, directory) = after_loss("log-", State::default());
    follower.send(2);
    assert_eq!(attempts(&directory), 0);
    follower.scripted.deliver(1, append(&follower.log, &[], 3));
    follower.assert_repaired(&directory);
}

#[test]
fn entries_from_before_the_loss_do_not_count_even_in_a_replay() {
    for is_on_disk in [false, true] {
        let (directory, state) = (Directory::default(), State::new(is_on_disk));
        let mut stopped = Follower::start(directory.storage(), state.clone()).used();
        stopped.send(2);
        stopped.scripted.node.shutdown().unwrap();

        let mut follower = Follower::start(directory.storage(), state);
        follower.log = stopped.log;
        lose(&mut follower, &directory, "log-");
        follower.scripted.deliver(1, append(&follower.log, &[], 3));
        assert_eq!(follower.scripted.node.status().applied_index, 3);
        assert_eq!(attempts(&directory), 0);
        follower.write();
        follower.assert_repaired(&directory);
    }
}

#[test]
fn an_entry_counts_if_it_replaces_a_longer_tail() {
    let directory = Directory::default();
    let mut follower = Follower::start(directory.storage(), State::default()).used();
    (0..3).for_each(|_| follower.send(2));
    lose(&mut follower, &directory, "log-");
    follower.log.truncate(2);
    follower.term = 2;
    follower.write();
    follower.assert_repaired(&directory);
}

#[test]
fn a_failed_repair_is_abandoned_and_needs_another_write() {
    for prefix in FILES {
        for fate in [
            Fate::ReadOnly,
            Fate::FailedFsync,
            Fate::Deleted,
            Fate::Emptied,
        ] {
            println!("{fate:?}");
            let (mut follower, directory) = after_loss(prefix, State::default());
            let snapshots = || {
                let names = directory.disk.names().unwrap().into_iter();
                Vec::from_iter(names.filter(|name| name.starts_with("snapshot-")))
            };
            let before = snapshots();
            directory.snapshots().fate = Some(fate);
            follower.write();
            assert_eq!(snapshots(), before, "the attempt has left a file behind");
            directory.snapshots().fate = None;
            follower.pass_seconds(3 * PAUSE);
            assert!(follower.shows_loss() && attempts(&directory) == 1);
            follower.write();
            follower.assert_repaired(&directory);
        }
    }
}

#[test]
fn a_repair_without_room_also_waits_for_the_pause_of_a_full_disk() {
    for is_state_full in [false, true] {
        let state = State::default();
        let (mut follower, directory) = after_loss("snapshot-", state.clone());
        if is_state_full {
            *state.snapshot_error.lock().unwrap() = Some(io::ErrorKind::StorageFull);
        } else {
            directory.snapshots().fate = Some(Fate::NoRoom);
        }
        follower.write();
        follower.pass_seconds(3 * PAUSE);
        follower.write();
        let disk = follower.scripted.node.status().disk;
        assert!(follower.shows_loss() && disk.lacks_room && disk.abandoned_snapshots == 1);

        *state.snapshot_error.lock().unwrap() = None;
        directory.snapshots().fate = None;
        // That pause is four maximum election timeouts.
        for _ in 0..12 {
            follower.scripted.deliver(1, append(&follower.log, &[], 0));
            follower.skip_seconds(1000);
        }
        follower.assert_repaired(&directory);
    }
}

#[test]
fn a_requested_snapshot_needs_no_pause_and_fails_like_any_other() {
    for fails in [false, true] {
        let (mut follower, directory) = after_loss("snapshot-", State::default());
        directory.snapshots().fate = Some(Fate::ReadOnly);
        follower.write();
        directory.snapshots().fate.take_if(|_| !fails);
        match follower.scripted.node.snapshot() {
            Ok(_) if !fails => follower.assert_repaired(&directory),
            taken => assert!(fails && matches!(taken, Err(Stopped::Storage(_)))),
        }
    }
}

#[test]
fn a_state_machine_gets_no_further_call_after_its_error() {
    let state = State::default();
    let (mut follower, _) = after_loss("snapshot-", state.clone());
    *state.snapshot_error.lock().unwrap() = Some(io::ErrorKind::Other);
    follower.write();
    let why = follower.scripted.node.wait_until_stopped();
    assert!(matches!(why, Stopped::StateMachineFailed(_)), "{why}");
}

#[test]
fn a_write_during_the_pause_counts_unless_the_active_segment_is_lost_afterwards() {
    for then_loses in [None, Some("identity"), Some("log-")] {
        let (mut follower, directory) = after_loss("snapshot-", State::default());
        follower.write();
        follower.assert_repaired(&directory);
        lose(&mut follower, &directory, "snapshot-");
        follower.write();
        then_loses.inspect(|prefix| directory.delete(prefix));
        follower.pass_seconds(PAUSE - 3);
        assert_eq!(attempts(&directory), 0, "{then_loses:?}");
        follower.pass_seconds(1);
        if then_loses == Some("log-") {
            assert_eq!(attempts(&directory), 0);
            follower.write();
        }
        assert_eq!(attempts(&directory), 1, "{then_loses:?}");
        follower.assert_repaired(&directory);
    }
}

#[test]
fn a_job_that_keeps_deleting_lengthens_the_pause_until_it_ends() {
    let (mut follower, directory) = after_loss("snapshot-", State::default());
    for _ in 0..2 {
        let mut times = Vec::new();
        for second in 0..=190 {
            follower.write();
            if attempts(&directory) > times.len() {
                times.push(second);
                directory.delete("snapshot-");
            }
            follower.pass_seconds(1);
        }
        assert_eq!(times, [0, 10, 30, 70, 130, 190]);
        follower.pass_seconds(60);
        follower.assert_repaired(&directory);
        follower.pass_seconds(120);
        lose(&mut follower, &directory, "snapshot-");
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn no_repair_begins_while_the_directory_of_the_snapshots_is_missing() {
    let (folder, state) = (crate::folder(), State::default());
    let path = folder.path().join("snapshots");
    let storage = WithSnapshotFiles::open(SharedStorage::default(), &path).unwrap();
    let mut follower = Follower::start(storage, state.clone()).used();
    fs::remove_dir_all(&path).unwrap();
    follower.pass_seconds(1);
    // An attempt would now stop the node.
    *state.snapshot_error.lock().unwrap() = Some(io::ErrorKind::Other);
    follower.write();
    follower.pass_seconds(3 * PAUSE);
    assert!(follower.shows_loss());

    *state.snapshot_error.lock().unwrap() = None;
    fs::create_dir(&path).unwrap();
    follower.pass_seconds(2);
    assert!(!follower.shows_loss());
    assert_eq!(follower.scripted.node.status().last_snapshot.index, 3);
}
