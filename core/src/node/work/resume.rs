//! The start with a state on disk: checks that it fits the log, and continues where it ends.

use super::bookmarks::{BookmarkWriter, Place, read_bookmarks};
use crate::node::{BoxError, ResumeError, StartError, StateMachine};
use crate::raft::{Payload, Raft, Sessions};
use crate::{Outside, Storage};

/// What a node continues with if its state machine has a state on disk.
#[derive(Debug)]
pub struct Resumption {
    pub(super) writer: BookmarkWriter,
    /// `None` if the state is empty, or if the snapshot replaces it.
    pub(super) sessions: Option<Sessions>,
}

impl Resumption {
    /// Reads the bookmarks of `machine`, and moves `raft`, which was just loaded from `storage`, to
    /// the last of them. `None` if the state is in memory. [`NodeState::resume`] takes the result.
    ///
    /// [`NodeState::resume`]: crate::node::NodeState::resume
    ///
    /// # Errors
    /// If the state does not fit the log, or if the storage fails.
    pub fn find(
        outside: &Outside,
        machine: &mut dyn StateMachine,
        raft: &mut Raft,
        storage: &mut dyn Storage,
    ) -> Result<Option<Resumption>, StartError> {
        let unreadable = |why: BoxError| ResumeError::Unreadable(why.into());
        let Some(bookmarks) = machine.bookmarks().map_err(unreadable)? else {
            return Ok(None);
        };
        let mut resumption = Resumption {
            writer: BookmarkWriter::new(raft.folder()),
            sessions: None,
        };
        if let Some((place, sessions)) = read_bookmarks(&bookmarks)? {
            check_fit(&place, &sessions, raft)?;
            if place.last.index >= raft.log().before().index {
                raft.applied_version(sessions.version());
                raft.resume(place.last.index, sessions.registry());
                resumption.sessions = Some(sessions);
            }
        }
        // The folder may lack its copy of a registry that is now known to be committed. The
        // disk thread writes it, unless the storage is instant.
        if storage.is_instant()
            && let Some(write) = raft.take_write()
        {
            storage.write(outside, write.batch)?;
            raft.written(write.id);
        }
        Ok(Some(resumption))
    }
}

/// Checks that the state follows from this log. A state on disk gets only entries that are durable
/// on its node, so no crash leaves one that fails here.
fn check_fit(place: &Place, sessions: &Sessions, raft: &Raft) -> Result<(), ResumeError> {
    let (last, log) = (place.last, raft.log());
    let snapshot = raft.snapshot();
    // Two logs often have the same term at an index, but hardly the same time in nanoseconds.
    let time = log.get(last.index).map(|entry| entry.time);
    let time = time.or(snapshot.map(|snapshot| snapshot.time));
    let is_in_log = log.contains(last) && Some(place.time) == time;

    let clusters = sessions.registry().zip(raft.registry());
    let clusters = clusters.map(|((_, state), log)| (state.cluster, log.cluster));
    if let Some((state, of_log)) = clusters.filter(|(state, log)| state != log) {
        // A recovery gives the cluster another number, by an entry in a copy of the folder.
        let mut later = log.iter_from(last.index + 1);
        let is_recovered =
            is_in_log && later.any(|(_, entry)| matches!(entry.payload, Payload::Registry(_)));
        let has_same_folder = place.folder.is_some() && place.folder == raft.folder();
        if !is_recovered && !has_same_folder {
            return Err(ResumeError::OtherCluster { state, log: of_log });
        }
    }
    if last.index > log.last().index {
        let (state, log) = (last.index, log.last().index);
        return Err(ResumeError::Ahead { state, log });
    }
    // Terms and times never decrease along a log.
    let precedes_log = last.index < log.before().index
        && last.term <= log.before().term
        && Some(place.time) <= time;
    if is_in_log || precedes_log {
        Ok(())
    } else {
        Err(ResumeError::OtherLog { state: last })
    }
}
