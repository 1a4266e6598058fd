//! What is kept of a damaged directory.

mod generated;

use std::fs;
use std::path::Path;

use biglock::disk_parts::salvage;
use biglock::{Batch, NodeId, Payload};
use biglock_doubles::data_dir::{WRITES, entry, load, open, refusal, snapshot, state};

use crate::{FILE, dir, fill};

const SNAPSHOT: &str = "snapshot-000000000002-1.biglock";

/// Changes a bit of this text in a file.
fn damage(file: &Path, text: &str) {
    let mut bytes = fs::read(file).unwrap();
    let at = bytes
        .windows(text.len())
        .position(|window| window == text.as_bytes());
    bytes[at.unwrap()] ^= 1;
    fs::write(file, bytes).unwrap();
}

fn log(term: u64, first: u64, commands: &[&str]) -> Batch {
    let entries: Vec<_> = commands.iter().map(|text| entry(term, text)).collect();
    Batch::new(state(term, None)).with_log(first, entries)
}

fn compact(term: u64, index: u64) -> Batch {
    Batch::new(state(term, None)).with_snapshot(snapshot(term, index, "the state"))
}

/// Damages these texts. Returns the damaged parts, the last known entry, the end of the snapshot,
/// and the commands after it.
fn salvaged(batches: &[Batch], damaged: &[(&str, &str)]) -> (String, u64, u64, String) {
    let dir = dir();
    fill(dir.path(), batches);
    assert!(salvage(dir.path(), NodeId(1)).unwrap().is_none());
    for (file, text) in damaged {
        damage(&dir.path().join(file), text);
    }
    salvage_damaged(dir.path())
}

/// Salvages a directory that is already damaged. Returns the same as [`salvaged`].
fn salvage_damaged(dir: &Path) -> (String, u64, u64, String) {
    let report = salvage(dir, NodeId(1)).unwrap().unwrap();
    let stored = load(&mut open(dir, 1));
    assert_eq!(stored.log.last().index, report.kept);
    let commands = stored.log.iter().map(|(_, entry)| match &entry.payload {
        Payload::Command(command) => String::from_utf8_lossy(command),
        other => panic!("{other:?}"),
    });
    let (parts, commands) = (report.damage.join("; "), Vec::from_iter(commands).join(" "));
    let before = stored.log.before().index;
    (parts.replace(FILE, "log"), report.known, before, commands)
}

#[test]
fn the_entries_before_a_damaged_record_are_kept() {
    let batches = [
        log(1, 1, &["one", "two"]),
        log(1, 3, &["three"]),
        log(1, 4, &["four"]),
    ];
    let kept = salvaged(&batches, &[(FILE, "three")]);
    assert_eq!(kept, ("log: write 2".into(), 4, 0, "one two".into()));
    let kept = salvaged(&batches, &[(FILE, "four")]);
    let end = "the end of the log: write 3";
    assert_eq!(kept, (end.into(), 3, 0, "one two three".into()));
    let kept = salvaged(&batches, &[(FILE, "biglock-log")]);
    let all = "one two three four";
    assert_eq!(kept, ("log: its beginning".into(), 4, 0, all.into()));
}

#[test]
fn later_entries_do_not_continue_those_that_a_damaged_record_replaced() {
    let batches = [
        log(1, 1, &["one", "stale"]),
        log(2, 2, &["two"]),
        log(2, 3, &["three"]),
    ];
    let kept = salvaged(&batches, &[(FILE, "two")]);
    assert_eq!(kept, ("log: write 2".into(), 3, 0, "one stale".into()));
}

/// With a wrong number, an intact write is taken for the file's first record, which has another
/// type. Parts of its index or commands are then misread as lengths.
#[test]
fn a_log_file_with_a_wrong_number_allocates_no_false_length() {
    let random = &mut fastrand::Rng::with_seed(1);
    for _ in 0..10 {
        let (dir, term) = (dir(), random.u64(1..4));
        let vote = state(term, Some(random.u64(1..4)));
        let write = |index| Batch::new(vote).with_log(index, vec![entry(term, "a")]);
        let batches = Vec::from_iter((1..=6).map(write));
        fill(dir.path(), &batches);
        let name = format!("log-{:012}.biglock", random.u64(2..=7));
        fs::rename(dir.path().join(FILE), dir.path().join(&name)).unwrap();
        let heap = allocation_counter::measure(|| drop(salvage(dir.path(), NodeId(1))));
        assert!(heap.bytes_max < 16 << 20, "{name}: {heap:?}");
    }
}

#[test]
fn a_snapshot_and_the_log_replace_each_other() {
    let batches = [
        log(1, 1, &["one", "two"]),
        compact(1, 2),
        log(1, 3, &["three"]),
    ];
    let kept = salvaged(&batches, &[(FILE, "one")]);
    assert_eq!(kept, ("log: write 1".into(), 3, 2, "three".into()));
    let kept = salvaged(&batches, &[(SNAPSHOT, "the state")]);
    assert_eq!(kept, (SNAPSHOT.into(), 3, 0, "one two three".into()));
}

#[test]
fn entries_that_conflict_with_the_snapshot_are_dropped() {
    let stale = log(1, 1, &["one", "stale", "also stale"]);
    let batches = [stale, log(2, 2, &["two"]), compact(2, 2)];
    let (_, _, before, commands) = salvaged(&batches, &[(FILE, "two")]);
    assert_eq!((before, commands.as_str()), (2, ""));
}

#[test]
fn a_log_that_a_snapshot_replaced_is_not_joined_to_its_successor() {
    let batches = [
        log(1, 1, &["one", "stale", "stale", "stale", "stale"]),
        compact(2, 2).with_log(3, vec![]),
        log(2, 3, &["three"]),
        log(2, 4, &["four"]),
    ];
    let file = "snapshot-000000000002-2.biglock";
    let kept = salvaged(&batches, &[(file, "the state")]);
    assert_eq!(kept, (file.into(), 4, 0, "one".into()));
    let (_, _, before, commands) = salvaged(&batches, &[(FILE, "four")]);
    assert_eq!((before, commands.as_str()), (2, "three"));
}

#[test]
fn entries_that_begin_beyond_one_snapshot_are_kept_for_the_next() {
    let batches = [
        log(1, 1, &["one", "two", "three"]),
        log(1, 4, &["four", "five"]),
        compact(1, 1),
        log(1, 6, &["six"]),
        compact(1, 4),
    ];
    let kept = salvaged(&batches, &[(FILE, "three")]);
    assert_eq!(kept, ("log: write 1".into(), 6, 4, "five six".into()));
}

#[test]
fn overwritten_entries_do_not_hide_the_loss_of_their_replacements() {
    let batches = [
        log(1, 1, &["one", "stale", "stale", "stale"]),
        log(1, 5, &["damaged"]),
        log(2, 2, &["two", "three"]),
    ];
    let kept = salvaged(&batches, &[(FILE, "damaged")]);
    assert_eq!(kept, ("log: write 2".into(), 3, 0, "one".into()));
}

/// The log file into which a restart has copied the second write.
const COPY: &str = "log-000000000002.biglock";

/// A directory whose last write is in two log files, because a power failure rolled
/// `biglock.writes` back before a restart.
fn with_copied_write() -> tempfile::TempDir {
    let dir = dir();
    fill(dir.path(), &[log(1, 1, &["one"])]);
    let outdated = fs::read(dir.path().join(WRITES)).unwrap();
    fill(dir.path(), &[log(1, 2, &["two"])]);
    fs::write(dir.path().join(WRITES), outdated).unwrap();
    fill(dir.path(), &[]);
    assert!(dir.path().join(COPY).exists());
    dir
}

#[test]
fn a_log_file_is_read_to_its_end_if_no_later_one_has_an_intact_record() {
    let harms: [fn(&mut Vec<u8>); 5] = [
        Vec::clear,
        |bytes| bytes.fill(0),
        |bytes| bytes.truncate(5),
        |bytes| bytes.truncate(30),
        |bytes| bytes[16..].fill(0xff),
    ];
    for (number, harm) in harms.into_iter().enumerate() {
        for has_third_file in [false, true] {
            let dir = with_copied_write();
            let mut bytes = fs::read(dir.path().join(COPY)).unwrap();
            harm(&mut bytes);
            fs::write(dir.path().join(COPY), &bytes).unwrap();
            if has_third_file {
                fs::write(dir.path().join("log-000000000003.biglock"), &bytes).unwrap();
            }
            assert!(refusal(dir.path(), 1).contains("log-"));
            let (parts, known, _, commands) = salvage_damaged(dir.path());
            assert_eq!((known, commands.as_str()), (2, "one two"), "harm {number}");
            assert!(parts.contains(&format!("{COPY}: all of it")), "{parts}");
        }
    }
}

/// Write 2 of the older file must not come back, whichever record of the later file is intact.
#[test]
fn a_later_log_file_with_any_intact_record_supersedes_the_end_of_an_earlier_one() {
    let other = dir();
    fill(other.path(), &[log(1, 1, &["one"]), log(1, 2, &["stale"])]);
    for (harms_copy, expected) in [(false, "one two"), (true, "one")] {
        let dir = with_copied_write();
        fs::copy(other.path().join(FILE), dir.path().join(FILE)).unwrap();
        let mut bytes = fs::read(dir.path().join(COPY)).unwrap();
        // The first record begins at offset 16, and the copy of write 2 ends the data.
        let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        let at = if harms_copy { last } else { 20 };
        bytes[at] ^= 1;
        fs::write(dir.path().join(COPY), bytes).unwrap();
        assert_eq!(salvage_damaged(dir.path()).3, expected);
    }
}

#[test]
fn a_directory_of_another_node_or_without_a_beginning_is_refused() {
    let dir = dir();
    fill(dir.path(), &[log(1, 1, &["one"]), log(1, 2, &["two"])]);
    damage(&dir.path().join(FILE), "one");
    for (id, why) in [(2, "belongs to node 1"), (1, "use a backup")] {
        let error = salvage(dir.path(), NodeId(id)).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}
