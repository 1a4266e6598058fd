//! The encoding of the counters that release 0.1.0 does not have. They are no part of the binary
//! report, which its clients read, and are omitted from a text while they are 0.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) fn is_zero(count: &u64) -> bool {
    *count == 0
}

pub(crate) fn serialize<S: Serializer>(count: &u64, to: S) -> Result<S::Ok, S::Error> {
    if to.is_human_readable() {
        count.serialize(to)
    } else {
        ().serialize(to)
    }
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    if from.is_human_readable() {
        u64::deserialize(from)
    } else {
        Ok(0)
    }
}
