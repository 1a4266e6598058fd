//! The two layouts of a batch.

use biglock_base::codec::layout::{LAYOUT, Layout};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::{Batch, HardState, Members, RegistryAt, Snapshot, Suffix};

/// Since release 0.2.0. A format that names its fields reads release 0.1.0 through the defaults.
#[derive(Deserialize)]
#[serde(remote = "Batch", rename = "Batch")]
struct Current {
    founders: Option<Members>,
    hard_state: HardState,
    snapshot: Option<Snapshot>,
    #[serde(default)]
    snapshot_length: Option<u64>,
    #[serde(default)]
    keep_from: Option<u64>,
    log: Option<Suffix>,
    #[serde(default)]
    registry: Option<RegistryAt>,
}

impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Batch, D::Error> {
        if from.is_human_readable() {
            return Current::deserialize(from);
        }
        match LAYOUT.get() {
            Layout::Current => Current::deserialize(from),
            Layout::Former => {
                let (founders, hard_state, snapshot, log) = Deserialize::deserialize(from)?;
                Ok(Batch {
                    founders,
                    hard_state,
                    snapshot,
                    log,
                    ..Batch::default()
                })
            }
            Layout::Search | Layout::Found => {
                LAYOUT.set(Layout::Found);
                Err(D::Error::custom(
                    "the layout of this batch is not known yet",
                ))
            }
        }
    }
}
