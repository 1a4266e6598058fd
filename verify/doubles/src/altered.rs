//! Damages valid encodings, for property tests of decoders.

use fastrand::Rng;

/// Returns `valid` with one random change: a flipped bit, a lost tail, or eight bytes replaced by a
/// number. That number is either small, like an index, or a power of two, like a false length.
///
/// # Panics
/// If `valid` is shorter than eight bytes.
pub fn altered(rng: &mut Rng, valid: &[u8]) -> Vec<u8> {
    let mut bytes = valid.to_vec();
    match rng.u8(..4) {
        0 => bytes[rng.usize(..valid.len())] ^= 1 << rng.u8(..8),
        1 => bytes.truncate(rng.usize(..valid.len())),
        kind => {
            let number = if kind == 2 {
                rng.u64(..32)
            } else {
                1 << rng.u8(..=27)
            };
            let at = rng.usize(..=valid.len() - 8);
            bytes[at..at + 8].copy_from_slice(&number.to_be_bytes());
        }
    }
    bytes
}
