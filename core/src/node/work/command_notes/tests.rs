use super::*;

fn shape(choice: u32) -> Shape {
    let field = Default::default();
    Shape {
        parts: vec![Part { field, choice }],
        highest_variant: choice,
    }
}

/// Commands, foreign bytes, snapshots and kills in a random order.
#[test]
fn the_file_has_the_first_use_of_each_part_and_no_foreign_bytes() {
    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);
        let load = |file: &[Range]| CommandNotes::new(StorageId(1), file.to_vec());
        let (mut file, mut notes, mut snapshot) = (Vec::new(), load(&[]), 0);
        // The entries after the snapshot, each with its variant unless it is foreign.
        let mut log: Vec<(u64, Option<u32>)> = Vec::new();
        let apply = |notes: &mut CommandNotes, (index, variant)| match variant {
            Some(variant) => notes.add(index, shape(variant)),
            None => notes.end_range(),
        };
        for index in 1..2000 {
            let entry = (
                index,
                random.bool().then(|| random.u32(1..).leading_zeros()),
            );
            log.push(entry);
            apply(&mut notes, entry);
            if replace(&mut notes.unsaved, Unsaved::Nothing) == Unsaved::NewPart {
                file = notes.ranges.clone();
            }
            assert!(notes.ranges.len() <= MAX_RANGES + 2 * 32, "seed {seed}");
            if random.u32(..700) == 0 {
                notes.begin_snapshot(replace(&mut snapshot, index));
                log.clear();
            }
            if random.u32(..100) == 0 {
                notes = load(&file);
                notes.begin_snapshot(snapshot);
                let mut used = BTreeSet::new();
                for &(index, variant) in &log {
                    if used.insert(variant) || variant.is_none() {
                        let is_noted = notes.range_of(index).is_some();
                        assert_eq!(is_noted, variant.is_some(), "seed {seed}, entry {index}");
                    }
                    apply(&mut notes, (index, variant));
                }
            }
        }
    }
}

#[test]
fn a_replay_does_not_note_what_an_earlier_run_has_skipped() {
    let mut notes = CommandNotes::new(StorageId(1), Vec::new());
    notes.add(1, shape(0));
    notes.end_range();
    notes.add(3, shape(0));
    let mut replay = CommandNotes::new(StorageId(1), notes.ranges.clone());
    (1..=3).for_each(|index| replay.add(index, shape(0)));
    assert_eq!(
        (replay.ranges, replay.unsaved),
        (notes.ranges, Unsaved::Nothing)
    );
}

#[test]
fn a_recovery_keeps_only_notes_of_the_copied_entries() {
    let range = |first, last| Range {
        first,
        last,
        highest_variant: 1,
    };
    let (old, new) = (StorageId(1), StorageId(2));
    let saved = codec::encode(&(old, vec![range(1, 5), range(7, 9)]));
    let kept = |from| decode_ranges(&recovered_notes(&saved, from, new, 4), Some(new), 100);
    assert_eq!(kept(Some(old)), [range(1, 4)]);
    assert_eq!(kept(None), [range(1, 4)]);
    assert_eq!(kept(Some(StorageId(3))), []);
}
