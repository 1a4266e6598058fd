//! Grows a buffer towards a length that a file or a peer has announced.
//!
//! Reserving that length at once would let a corrupt number exhaust the memory. `Vec`'s own growth
//! is no better for a buffer that is kept: it overshoots by up to a factor of two, and
//! `shrink_to_fit` need not release anything. For example, mimalloc leaves a block in place if at
//! least half of it stays in use.

/// Makes room for `additional` more bytes in a buffer whose final length should be `announced`.
///
/// The new capacity is the smallest of `announced`, `announced / 2`, `announced / 4` and so on that
/// holds the bytes needed now. So it is at most twice those bytes, and ends exactly at `announced`.
pub fn reserve_towards(buffer: &mut Vec<u8>, additional: usize, announced: u64) {
    let needed = buffer.len() + additional;
    if needed <= buffer.capacity() {
        return;
    }
    let mut capacity = usize::try_from(announced).unwrap_or(usize::MAX);
    while capacity / 2 >= needed {
        capacity /= 2;
    }
    // If more data arrives than was announced, leave the growth to `Vec`.
    match capacity.checked_sub(needed) {
        Some(spare) => buffer.reserve_exact(additional + spare),
        None => buffer.reserve(additional),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends `length` bytes in parts. Returns the final capacity, and the bytes that were moved.
    fn fill(length: usize, part: usize, announced: u64) -> (usize, usize) {
        let (mut buffer, mut moved) = (Vec::new(), 0);
        for bytes in vec![7; length].chunks(part) {
            let before = buffer.capacity();
            reserve_towards(&mut buffer, bytes.len(), announced);
            let (capacity, needed) = (buffer.capacity(), buffer.len() + bytes.len());
            assert!((needed..=8.max(2 * needed)).contains(&capacity));
            moved += if capacity > before { buffer.len() } else { 0 };
            buffer.extend_from_slice(bytes);
        }
        (buffer.capacity(), moved)
    }

    #[test]
    fn a_buffer_ends_at_the_announced_length_and_never_grows_far_ahead_of_its_data() {
        for length in (0..70).chain([1023, 1024, 1025, 5000]) {
            for part in [1, 7, 64, 10_000] {
                let (capacity, moved) = fill(length, part, length as u64);
                assert!(capacity == length && moved <= length, "{length}, {part}");
                for wrong in [0, length as u64 / 2, 1 << 40, u64::MAX] {
                    assert!(fill(length, part, wrong).1 <= 2 * length);
                }
            }
        }
    }
}
