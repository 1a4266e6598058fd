//! The memory that decoding a snapshot, a command or a reply allocates. The tests measure the peak,
//! because an allocator need not release anything when a buffer is shrunk afterwards.

use biglock_doubles::altered;

use super::*;

/// The read buffer, the key and the map.
const OVERHEAD: usize = BLOCK + 4096;

fn snapshot_with_value_of(length: usize) -> Bytes {
    let mut store = KvStore::new();
    apply(&store, Command::put("key", vec![7; length]));
    store.snapshot()
}

/// Returns the peak allocation in bytes, and the restored value if the snapshot is valid.
fn restore(snapshot: &[u8]) -> (usize, Option<Bytes>) {
    let mut store = KvStore::new();
    let heap = allocation_counter::measure(|| drop(store.restore(snapshot)));
    (heap.bytes_max as usize, store.get("key"))
}

#[test]
fn a_value_never_gets_a_buffer_that_is_larger_than_itself() {
    let around_powers_of_two = [BLOCK, 2 * BLOCK, 1 << 20].map(|at| [at - 1, at, at + 1]);
    let others = [0, 1, 70_000, 140_000, 1_200_000, 2_000_000];
    for length in around_powers_of_two.into_iter().flatten().chain(others) {
        let (peak, value) = restore(&snapshot_with_value_of(length));
        assert!(value.unwrap() == vec![7; length]);
        // While the buffer grows for the last time, its previous half is allocated too.
        assert!(peak <= length + length / 2 + OVERHEAD, "{peak}, {length}");
    }
}

#[test]
fn a_length_that_is_only_announced_is_not_reserved() {
    for length in [0, 100, 1 << 20] {
        for announced in [1 << 30, u64::MAX] {
            let mut snapshot = snapshot_with_value_of(length).to_vec();
            let value_start = snapshot.len() - length;
            snapshot[value_start - 8..value_start].copy_from_slice(&announced.to_be_bytes());
            let (peak, value) = restore(&snapshot);
            assert_eq!(value, None);
            assert!(peak <= 3 * (length + BLOCK) + OVERHEAD, "{peak}, {length}");
        }
    }
}

#[test]
fn an_altered_command_or_reply_allocates_no_more_than_its_length() {
    let rng = &mut fastrand::Rng::with_seed(1);
    let replies = [Reply::Value(bytes("a")), Reply::Mismatch(bytes("b"))];
    let mut all = Vec::from(one_of_each().map(Bytes::from));
    all.extend(replies.map(|reply| Bytes::from(codec::encode(&reply))));
    for valid in all.iter().cycle().take(4000) {
        let input = altered(rng, valid);
        let heap = allocation_counter::measure(|| {
            drop(Command::decode(&input));
            drop(Reply::decode(&input));
        });
        // The margin is for the text of an error.
        assert!(heap.bytes_max <= input.len() as u64 + 256, "{input:?}");
    }
}
