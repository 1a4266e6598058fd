//! Damaged files.

use biglock_doubles::sweep;

use super::*;

/// Opens a directory that may be damaged, and returns its contents. If it is refused, the error
/// names a file and the remedy, and nothing was changed.
fn reopen(disk: &FakeDisk, name: &str) -> Option<(Stored, Option<String>)> {
    let before = disk.state();
    match open(disk) {
        Ok(mut storage) => {
            let names_file = |error: &crate::StorageError| {
                assert!(error.to_string().contains("snapshot-"), "{name}: {error}");
            };
            let found = storage.load(&outside()).inspect_err(names_file).ok()?;
            Some((found, storage.dropped().map(str::to_owned)))
        }
        Err(error) => {
            let error = error.to_string();
            let dir = format!("directory{}", std::path::MAIN_SEPARATOR);
            assert!(error.contains(&dir), "{name}: {error}");
            let remedies = ["new id", "use the version that wrote it", "check the id"];
            assert!(
                remedies.iter().any(|remedy| error.contains(remedy)),
                "{name}: {error}"
            );
            assert!(disk.state() == before, "{name}: it was changed: {error}");
            None
        }
    }
}

/// The end of a log whose last record is cut off at some byte, because the process or the machine
/// crashed during the write.
#[test]
fn a_record_that_is_cut_off_at_any_byte_is_dropped_and_reported() {
    let cuts = if sweep::is_full() { 400 } else { 40 };
    for number in 0..life().len() {
        let (before, storage) = lived(ONE, number);
        let begin = storage.segment.end as usize;
        let acknowledged = before.content(write_numbers::FILE);
        drop(storage);
        let (disk, storage) = lived(ONE, number + 1);
        let end = storage.segment.end as usize;
        drop(storage);
        // The snapshot before is deleted after the write.
        for name in disk.names().unwrap() {
            before.put(&name, &disk.content(&name));
        }
        let name = segment::name(1);
        let image = before.state();
        let whole = disk.content(&name);
        // The file before the record was acknowledged. The first write creates it.
        let begun = match number {
            0 => Vec::new(),
            _ => begun(&acknowledged, &disk.content(write_numbers::FILE)),
        };
        let states = states(life());
        for at in (begin..=end)
            .step_by((end - begin).div_ceil(cuts))
            .chain([end])
        {
            for longer in [false, true] {
                let name_of = format!(
                    "write {}, cut at {} of {}",
                    number + 1,
                    at - begin,
                    end - begin
                );
                let disk = FakeDisk::new(image.clone());
                let mut cut = whole[..at].to_vec();
                if longer {
                    cut.resize(whole.len(), 0);
                }
                disk.put(&name, &cut);
                disk.put(write_numbers::FILE, &begun);
                let (found, dropped) = reopen(&disk, &name_of).expect(&name_of);
                // The last bytes of a record may be zeros.
                let complete =
                    whole[at..end].iter().all(|byte| *byte == 0) && (longer || at == end);
                assert_eq!(found, states[number + usize::from(complete)], "{name_of}");
                if complete {
                    assert_eq!(dropped, None, "{name_of}");
                } else if number > 0 {
                    let dropped = dropped.expect(&name_of);
                    let write = format!("write {} (", number + 1);
                    assert!(dropped.contains(&write), "{dropped}");
                }
            }
        }
        // If it was acknowledged, the same is damage.
        before.put(&name, &whole[..end - 1]);
        assert_eq!(reopen(&before, "acknowledged"), None);
    }
}

/// The numbers of writes after `now` began, and before it was acknowledged.
fn begun(before: &[u8], now: &[u8]) -> Vec<u8> {
    let mut begun = now.to_vec();
    let half = begun.len() / 2;
    begun[1..9].copy_from_slice(&before[1..9]);
    begun.copy_within(..half, half);
    begun
}

/// Bytes that no checksum covers are not used.
#[test]
fn damage_never_hides_an_acknowledged_write() {
    let offsets = if sweep::is_full() { 300 } else { 100 };
    let expected = states(life()).pop().unwrap();
    for segments in ALL_SEGMENTS {
        let (disk, storage) = lived(segments, life().len());
        drop(storage);
        let image = disk.state();
        let (mut refused, mut sound) = (0, 0);
        for name in disk.names().unwrap() {
            let whole = disk.content(&name);
            let mut check = |what: String, content: Option<&[u8]>| {
                let disk = FakeDisk::new(image.clone());
                match content {
                    Some(content) => disk.put(&name, content),
                    None => disk.remove(&name).unwrap(),
                }
                let what = format!("{segments:?}: {name}: {what}");
                match reopen(&disk, &what) {
                    Some((found, _)) => {
                        assert!(found == expected, "{what}");
                        sound += 1;
                    }
                    None => refused += 1,
                }
            };
            check("missing".into(), None);
            for at in (0..whole.len()).step_by(whole.len().div_ceil(offsets)) {
                let mut flipped = whole.clone();
                flipped[at] ^= 1 << (at % 8);
                check(format!("byte {at}"), Some(&flipped));
                check(format!("cut to {at}"), Some(&whole[..at]));
            }
            for sector in (0..whole.len()).step_by(whole.len().div_ceil(20 * 512) * 512) {
                for filler in [0, 0xff] {
                    let mut lost = whole.clone();
                    let end = whole.len().min(sector + 512);
                    lost[sector..end].fill(filler);
                    check(format!("sector at {sector} is {filler}"), Some(&lost));
                }
            }
        }
        assert!(refused > 100 && sound > 100, "{refused} {sound}");
    }
}

/// A log in which a record before the last one is damaged is never taken for an interrupted write,
/// even without the numbers of the writes.
#[test]
fn damage_before_the_end_is_no_interrupted_write() {
    let (_, storage) = lived(ONE, life().len() - 1);
    let begin = storage.segment.end as usize;
    let (disk, _) = lived(ONE, life().len());
    let name = segment::name(1);
    let image = disk.state();
    let whole = disk.content(&name);
    for at in (0..begin).step_by(7) {
        let disk = FakeDisk::new(image.clone());
        let mut flipped = whole.clone();
        flipped[at] ^= 0x10;
        disk.put(&name, &flipped);
        disk.remove(write_numbers::FILE).unwrap();
        assert_eq!(reopen(&disk, &format!("byte {at}")), None, "byte {at}");
    }
}

/// A power failure reverts the numbers of the writes, so only the record itself shows whether it
/// was torn. That holds in a growing file and in a prepared one.
#[test]
fn a_complete_last_record_is_never_dropped_and_a_torn_one_is_reported() {
    for (segments, ends_in_zeros) in [(ONE, false), (ONE, true), (PREPARED, false)] {
        let (disk, mut storage) = lived(segments, 1);
        for batch in cycles() {
            storage.write(&outside(), batch).unwrap();
        }
        let mut entry = entries(8, 1, 0).remove(0);
        let zeros = vec![0; usize::from(ends_in_zeros)];
        entry.payload = Payload::Command([vec![7; 1500], zeros].concat().into());
        let last = vote(8).with_log(storage.state.now.last + 1, vec![entry]);
        storage.write(&outside(), last).unwrap();
        let (image, name) = (disk.state(), segment::name(storage.segment.first));
        let record = storage.segment.last_record as usize..storage.segment.end as usize;
        let after = |damage: &dyn Fn(&mut [u8])| {
            let disk = FakeDisk::new(image.crashed(|_, _| false));
            let mut content = disk.content(&name);
            damage(&mut content);
            disk.put(&name, &content);
            reopen(&disk, &name)
        };
        for at in record.clone().step_by(5) {
            assert_eq!(after(&|bytes| bytes[at] ^= 0x10), None, "byte {at}");
        }
        for sector in record.start / 512..record.end.div_ceil(512) {
            let part = (512 * sector).max(record.start)..(512 * sector + 512).min(record.end);
            let (found, warning) = after(&|bytes| bytes[part.clone()].fill(0)).unwrap();
            assert_eq!(found.hard_state.term, Term(5));
            assert!(warning.is_some_and(|it| it.contains("an acknowledged write of which")));
        }
    }
}

#[test]
fn a_block_of_an_earlier_snapshot_is_refused() {
    let disk = FakeDisk::default();
    let mut storage = open(&disk).unwrap();
    let [(_, earlier), (name, mut later)] = [1, 2].map(|index| {
        let mut snapshot = snapshot(1, index, 0);
        snapshot.data = vec![index as u8; 2 * BLOCK + 1].into();
        let name = format!("snapshot-{index:012}-1.biglock");
        (storage.write(&outside(), vote(1).with_snapshot(snapshot))).unwrap();
        (name.clone(), disk.content(&name))
    });
    drop(storage);
    assert!(reopen(&disk, "intact").is_some());
    // The last block has one byte, and each has a checksum.
    let end = later.len() - 5;
    let block = end - BLOCK - 4..end;
    later[block.clone()].copy_from_slice(&earlier[block]);
    disk.put(&name, &later);
    assert!(reopen(&disk, "stale").is_none());
}

#[test]
fn a_snapshot_file_of_format_4_opens_and_its_checksums_are_verified() {
    let (disk, snapshot) = (FakeDisk::default(), snapshot(1, 1, 2 * BLOCK + 1));
    let batch = vote(1).with_snapshot(snapshot.clone());
    open(&disk).unwrap().write(&outside(), batch).unwrap();
    let name = "snapshot-000000000001-1.biglock";
    let mut file = disk.content(name);
    assert_eq!(file[16], 5);
    // Keep the header, and write the blocks as format 4 does: without a salt.
    file.truncate(file.len() - snapshot.data.len() - 3 * 4);
    file[16] = 4;
    for (number, block) in (0..).zip(snapshot.data.chunks(BLOCK)) {
        let mut checksum = crc32fast::Hasher::new_with_initial(number);
        checksum.update(block);
        file.extend([block, &checksum.finalize().to_be_bytes()].concat());
    }
    disk.put(name, &file);
    let (found, _) = reopen(&disk, "format 4").unwrap();
    assert_eq!(found.snapshot, Some(snapshot));
    *file.last_mut().unwrap() ^= 1;
    disk.put(name, &file);
    assert!(reopen(&disk, "damaged").is_none());
}

#[test]
fn the_log_of_another_node_is_not_deleted_as_obsolete() {
    let (disk, _) = lived(ALL_SEGMENTS[0], life().len());
    let (other, name) = (FakeDisk::default(), segment::name(1));
    let dir = Arc::new(other.clone());
    DiskStorage::open_in(dir, NodeId(2), Sizes::default(), Clock::manual()).unwrap();
    assert_eq!(disk.file(&name), None);
    disk.put(&name, &other.content(&name));
    let why = open(&disk).unwrap_err().to_string();
    for part in ["belongs to node 2", "never an empty one"] {
        assert!(why.contains(part), "{why}");
    }
    assert_eq!(disk.content(&name), other.content(&name));
}
