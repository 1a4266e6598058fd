//! A command costs what it changes or returns. A copy shows as a new address.

use biglock_base::cow_map::STEPS;

use super::*;

const LINE: &[u8] = &[7; 100];

/// A store with so many keys, and with `"old"` as the value of `"key"`.
fn filled(keys: usize) -> KvStore {
    let store = KvStore::new();
    for key in 0..keys {
        apply(&store, Command::put(key.to_string(), "value"));
    }
    apply(&store, Command::put("key", "old"));
    store
}

/// Appends so many lines to `"key"`, with a call before each. Returns how many bytes were moved.
fn moved_by_appends(store: &KvStore, lines: usize, before: impl Fn()) -> usize {
    let place = || store.get("key").map(|value| (value.as_ptr(), value.len()));
    let moved = |_| {
        let (old, length) = place().unwrap();
        before();
        apply(store, Command::append("key", LINE));
        if place().unwrap().0 == old { 0 } else { length }
    };
    (0..lines).map(moved).sum()
}

#[test]
fn appends_move_each_byte_a_few_times_also_between_reads() {
    let reads: [fn(&KvStore); 5] = [
        |_| (),
        |store| drop(store.get("key")),
        |store| drop(store.keys("", None, 10)),
        |store| drop(apply(store, Command::get("key"))),
        |store| drop(apply(store, Command::compare_and_swap("key", None, ""))),
    ];
    for lines in [200, 2000] {
        for read in reads {
            let store = filled(20);
            let moved = moved_by_appends(&store, lines, || read(&store));
            assert!(moved <= 5 * lines * LINE.len(), "{moved} for {lines} lines");
            assert!(store.get("key").unwrap()[3..] == LINE.repeat(lines));
        }
    }
}

#[test]
fn a_restored_or_shared_value_is_copied_once() {
    for length in [100_000, 1_000_000] {
        let mut store = filled(100);
        let assert_one_copy = |store: &KvStore| {
            let length = store.get("key").unwrap().len();
            assert_eq!(moved_by_appends(store, 100, || ()), length);
        };
        apply(&store, Command::put("key", vec![1; length]));
        let snapshot = store.snapshot();
        store.restore(&snapshot).unwrap();
        assert_one_copy(&store);

        let (snapshot, mut frozen) = (store.snapshot(), store.freeze());
        assert_one_copy(&store);
        let mut written = Vec::new();
        frozen.write_to(&mut written).unwrap();
        assert!(written == snapshot);

        let read = store.get("key").unwrap();
        let copy = read.to_vec();
        assert_one_copy(&store);
        assert!(read == copy);

        let reply = store.apply(AT, &Bytes::from(Command::get("key")));
        let copy = reply.to_vec();
        assert_eq!(moved_by_appends(&store, 100, || ()), 0);
        assert!(reply == copy);
    }
}

#[test]
fn at_most_a_quarter_of_the_length_is_spare() {
    let mut value = None;
    for length in [1000, 1, 100_000].into_iter().chain(0..1000) {
        Command::append("key", vec![7; length]).run(&mut value);
        let buffer = value.unwrap().try_into_mut().unwrap();
        assert!(buffer.capacity() - buffer.len() <= buffer.len() / 4);
        value = Some(buffer.freeze());
    }
}

#[test]
fn a_command_that_changes_nothing_copies_nothing() {
    let mut store = filled(100);
    let _frozen = store.freeze();
    // The place in the leaf, which is also the leaf of the missing key.
    let place = || store.state().get("key").map(std::ptr::from_ref);
    let before = place();
    for command in [
        Command::get("key"),
        Command::get("missing"),
        Command::delete("missing"),
        Command::compare_and_swap("key", bytes("other"), "new"),
        Command::compare_and_swap("missing", bytes("other"), "new"),
        Command::compare_and_swap("key", bytes("old"), "old"),
        Command::put("key", "old"),
        Command::append("key", ""),
    ] {
        apply(&store, command.clone());
        assert_eq!(place(), before, "{command:?}");
    }
    apply(&store, Command::append("missing", ""));
    assert_eq!(store.get("missing"), bytes(""));
}

#[test]
fn a_change_beside_a_frozen_state_copies_no_other_value() {
    for command in one_of_each() {
        let mut store = filled(100);
        let _frozen = store.freeze();
        let neighbour = store.get("99").unwrap();
        apply(&store, command);
        assert_eq!(store.get("99").unwrap().as_ptr(), neighbour.as_ptr());
    }
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only a debug build counts steps")]
fn ten_times_the_keys_take_few_more_steps() {
    fn count<T>(work: impl FnOnce() -> T) -> u64 {
        let before = STEPS.get();
        work();
        STEPS.get() - before
    }
    let [small, large] = [1000, 10_000].map(|keys| {
        let mut store = KvStore::new();
        store.restore(&filled(keys).snapshot()).unwrap();
        let mut steps = vec![
            count(|| store.get("key")),
            count(|| store.keys("", Some("8"), 10)),
            count(|| store.keys("5 missing", None, usize::MAX)),
        ];
        for command in one_of_each() {
            apply(&store, Command::put("key", "old"));
            steps.push(count(|| (store.freeze(), apply(&store, command))));
        }
        steps
    });
    let is_close = |(small, large): (&u64, &u64)| *large < 2 * small;
    assert!(
        small.iter().zip(&large).all(is_close),
        "{small:?} {large:?}"
    );
}
