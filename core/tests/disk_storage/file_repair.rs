//! A node shows the loss of its files, and saves its data again at once, and at shutdown.

mod follower;

use std::sync::{Arc, Mutex};
use std::{fs, io};

use biglock::{
    Applied, Bookmark, BoxError, Bytes, RestoreError, StateMachine, Stopped, WithSnapshotFiles,
};
use biglock_doubles::SharedStorage;
use biglock_doubles::cluster::append;
use biglock_doubles::disk::Directory;

use follower::{Fate, FaultyDirectory, Follower};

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
fn lose(follower: &mut Follower, directory: &FaultyDirectory, prefix: &str) {
    println!("deleting {prefix}");
    assert!(!follower.shows_loss());
    directory.delete(prefix);
    directory.snapshots().attempts = 0;
    follower.pass_seconds(1);
    assert!(follower.shows_loss(), "the status hides the loss");
}

/// What the follower has beyond its snapshot.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Log {
    Nothing,
    Applied,
    /// Entries that it has acknowledged, and that are not known to be committed.
    Uncommitted,
    Both,
}

const LOGS: [Log; 4] = [Log::Nothing, Log::Applied, Log::Uncommitted, Log::Both];

fn follower(log: Log, state: State) -> (Follower, FaultyDirectory) {
    println!("{log:?}");
    let directory = FaultyDirectory::default();
    let mut follower = Follower::start(directory.storage(), state).used();
    if matches!(log, Log::Nothing | Log::Uncommitted) {
        follower.scripted.node.snapshot().unwrap();
    }
    if matches!(log, Log::Uncommitted | Log::Both) {
        (0..3).for_each(|_| follower.send(2));
    }
    (follower, directory)
}

fn attempts(directory: &FaultyDirectory) -> usize {
    directory.snapshots().attempts
}

#[test]
fn an_idle_node_repairs_its_files_at_once() {
    for (prefix, log) in FILES.into_iter().flat_map(|it| LOGS.map(|log| (it, log))) {
        for is_on_disk in [false, true] {
            let (mut follower, directory) = follower(log, State::new(is_on_disk));
            lose(&mut follower, &directory, prefix);
            follower.assert_repaired(&directory);
            follower.pass_seconds(3 * PAUSE);
            follower.write();
            let needs_snapshot = prefix == "snapshot-" || matches!(log, Log::Applied | Log::Both);
            assert_eq!(attempts(&directory), usize::from(needs_snapshot));
            follower.assert_repaired(&directory);
        }
    }
}

#[test]
fn a_log_of_which_nothing_is_applied_is_saved_too() {
    let directory = FaultyDirectory::default();
    let mut follower = Follower::start(directory.storage(), State::default());
    (0..3).for_each(|_| follower.send(0));
    lose(&mut follower, &directory, "log-");
    follower.assert_repaired(&directory);
}

#[test]
fn a_saved_tail_can_still_be_replaced() {
    let (mut follower, directory) = follower(Log::Both, State::default());
    lose(&mut follower, &directory, "log-");
    follower.assert_repaired(&directory);
    follower.log.truncate(2);
    follower.term = 2;
    follower.write();
    follower.assert_repaired(&directory);
}

#[test]
fn a_shutdown_saves_what_no_check_has_missed_yet_or_fails() {
    for (prefix, log) in FILES.into_iter().flat_map(|it| LOGS.map(|log| (it, log))) {
        for is_full in [false, true] {
            let (follower, directory) = follower(log, State::default());
            directory.delete(prefix);
            directory.snapshots().is_log_full = is_full;
            let result = follower.scripted.node.shutdown();
            if is_full {
                let why = result.unwrap_err().to_string();
                assert!(why.contains("could not save its data"), "{why}");
            } else {
                result.unwrap();
                follower.assert_saved(&directory);
            }
        }
    }
}

#[test]
fn a_repair_whose_segment_does_not_fit_is_retried() {
    for log in LOGS {
        let (mut follower, directory) = follower(log, State::default());
        directory.snapshots().is_log_full = true;
        lose(&mut follower, &directory, "log-");
        follower.pass_seconds(3 * PAUSE);
        assert!(follower.shows_loss());
        directory.snapshots().is_log_full = false;
        follower.pass_seconds(PAUSE);
        follower.assert_repaired(&directory);
    }
}

#[test]
fn a_repair_whose_snapshot_fails_is_retried() {
    use Fate::{Deleted, Emptied, FailedFsync, ReadOnly};
    let cells = [
        ("snapshot-", Log::Nothing),
        ("snapshot-", Log::Both),
        ("log-", Log::Applied),
    ];
    for (prefix, log) in cells {
        for fate in [ReadOnly, FailedFsync, Deleted, Emptied] {
            println!("{fate:?}");
            let (mut follower, directory) = follower(log, State::default());
            let snapshots = || {
                let names = directory.disk.names().unwrap().into_iter();
                Vec::from_iter(names.filter(|name| name.starts_with("snapshot-")))
            };
            let before = snapshots();
            directory.snapshots().fate = Some(fate);
            lose(&mut follower, &directory, prefix);
            let has_no_new_file = snapshots().iter().all(|name| before.contains(name));
            assert!(has_no_new_file, "the attempt has left a file behind");
            follower.pass_seconds(2 * PAUSE);
            assert!(follower.shows_loss() && attempts(&directory) == 3);
            directory.snapshots().fate = None;
            follower.pass_seconds(PAUSE);
            follower.assert_repaired(&directory);
        }
    }
}

#[test]
fn a_repair_without_space_also_waits_for_the_pause_of_a_full_disk() {
    for is_state_full in [false, true] {
        let state = State::default();
        let (mut follower, directory) = follower(Log::Applied, state.clone());
        if is_state_full {
            *state.snapshot_error.lock().unwrap() = Some(io::ErrorKind::StorageFull);
        } else {
            directory.snapshots().fate = Some(Fate::NoSpace);
        }
        lose(&mut follower, &directory, "snapshot-");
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
        let (mut follower, directory) = follower(Log::Applied, State::default());
        directory.snapshots().fate = Some(Fate::ReadOnly);
        lose(&mut follower, &directory, "snapshot-");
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
    let (mut follower, directory) = follower(Log::Applied, state.clone());
    *state.snapshot_error.lock().unwrap() = Some(io::ErrorKind::Other);
    directory.delete("snapshot-");
    follower.pass_seconds(1);
    let why = follower.scripted.node.wait_until_stopped();
    assert!(matches!(why, Stopped::StateMachineFailed(_)), "{why}");
}

#[test]
fn a_job_that_keeps_deleting_lengthens_the_pause_until_it_ends() {
    let (mut follower, directory) = follower(Log::Applied, State::default());
    for _ in 0..2 {
        lose(&mut follower, &directory, "snapshot-");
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
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs a Unix")]
fn no_repair_begins_while_the_directory_of_the_snapshots_is_missing() {
    let (dir, state) = (crate::dir(), State::default());
    let path = dir.path().join("snapshots");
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
