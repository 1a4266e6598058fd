//! The encoding of the counters that release 0.1.0 does not have. They are no part of the binary
//! report, which its clients read, and are omitted from a text while they are 0.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) fn is_zero(count: &u64) -> bool {
    *count == 0
}

pub(crate) fn serialize<S: Serializer>(count: &u64, to: S) -> Result<S::Ok, S::Error> {
    match to.is_human_readable() {
        true => count.serialize(to),
        false => ().serialize(to),
    }
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    match from.is_human_readable() {
        true => u64::deserialize(from),
        false => Ok(0),
    }
}
