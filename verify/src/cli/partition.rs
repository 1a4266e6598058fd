//! Implements `--partition K/N`, which splits a long run into N shards and runs only shard K.

use std::fmt;
use std::str::FromStr;

/// One shard of a run: shard `number` out of `parts`, counting from 1.
///
/// A check is assigned to a shard by a hash of its name alone. Each check therefore belongs to
/// exactly one shard, even if the shards run on different machines or commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    number: u32,
    parts: u32,
}

impl Partition {
    /// Whether the named check or bug belongs to this shard.
    pub(super) fn has(self, name: &str) -> bool {
        // Use FNV-1a, because std's hasher may change between Rust releases. FNV's low bits are
        // poorly distributed, so XOR the high bits into them.
        let add = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        let hash = name.bytes().fold(0x811c_9dc5, add);
        (hash ^ (hash >> 16)) % self.parts == self.number - 1
    }
}

impl FromStr for Partition {
    type Err = String;

    fn from_str(text: &str) -> Result<Partition, String> {
        let numbers = text.split_once('/');
        match numbers.map(|(number, parts)| (number.parse(), parts.parse())) {
            Some((Ok(number), Ok(parts))) if (1..=parts).contains(&number) => {
                Ok(Partition { number, parts })
            }
            Some((Ok(_), Ok(_))) => Err("K must be from 1 to N, for example 1/4 or 4/4".into()),
            _ => Err("expected K/N, for example 1/4 for the first of four parts".into()),
        }
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Part {} of {}", self.number, self.parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part_of(name: &str, parts: u32) -> u32 {
        let has = |&number: &u32| Partition { number, parts }.has(name);
        let numbers: Vec<u32> = (1..=parts).filter(has).collect();
        assert_eq!(numbers.len(), 1, "{name} is in the parts {numbers:?}");
        numbers[0]
    }

    #[test]
    fn a_name_has_the_same_part_in_every_build() {
        let parts = ["K2", "B51", "votes-3"].map(|name| part_of(name, 100));
        assert_eq!(parts, [19, 96, 39]);
    }
}
