//! Saves the data of a node whose files were lost, as the last step of its shutdown. The node's
//! threads have ended, so the calling thread does all the work.

use crate::lock::catch_panic;
use crate::node::state::LastRepair;
use crate::node::{Applier, ApplyResult, Job};
use crate::{Outside, SnapshotStore, Storage, StorageError};

/// Carries out `plan`, and checks that all files are complete afterwards.
pub(super) fn run(
    outside: &Outside,
    plan: LastRepair,
    store: &dyn SnapshotStore,
    (applier, storage): (Option<&mut Applier>, Option<&mut Box<dyn Storage>>),
) -> Result<(), StorageError> {
    let saved = catch_panic(|| save(outside, plan, store, (applier, storage)));
    let cause = match saved.and_then(|saved| saved) {
        Ok(()) if store.find_all_lost_files()?.is_none() => return Ok(()),
        Ok(()) => "some are still missing".into(),
        Err(cause) => cause,
    };
    let error = StorageError::with_remedy(
        format!("files were lost, and the node could not save its data again: {cause}"),
        "it may not start again, so keep its data directory, stop no other node, and see \
         docs/recovery.md#lost-files in the manual",
    );
    Err(error.into_loss())
}

fn save(
    outside: &Outside,
    LastRepair { head, mut batch }: LastRepair,
    store: &dyn SnapshotStore,
    (applier, storage): (Option<&mut Applier>, Option<&mut Box<dyn Storage>>),
) -> Result<(), String> {
    const IN_USE: &str = "it was shut down by one of its own threads";
    let problem = |error: StorageError| error.problem().to_owned();
    if let Some(head) = head {
        let mut frozen = match applier
            .ok_or(IN_USE)?
            .run(outside, Job::Freeze(head.clone()))
        {
            ApplyResult::Frozen(frozen) => frozen,
            ApplyResult::Failed(why) => return Err(why.to_string()),
            _ => unreachable!("a job that freezes the state has no other result"),
        };
        let length = store.save(&head, &mut |output| frozen.write_to(output));
        let length = length.map_err(problem)?;
        if let Some(batch) = &mut batch {
            batch.snapshot_length = Some(length);
        }
    }
    match batch {
        Some(batch) => storage
            .ok_or(IN_USE)?
            .write(outside, batch)
            .map_err(problem),
        None => Ok(()),
    }
}
