//! The effect of an entry on the part of the replicated state that the node keeps itself: the
//! client sessions, the version of the rules, and the identity of the cluster.

use std::mem::take;

use bytes::Bytes;

use super::snapshot_data::check_version;
use crate::node::RestoreError;
use crate::raft::{Entry, Payload, Registry, SessionReply, Sessions, StateVersion};

/// The reply to an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The entry is no command: it is the no-op of a term, or a change of the members.
    Nothing,
    /// The reply of the state machine.
    Command(Bytes),
    /// The reply of a client session.
    Session(SessionReply),
}

/// Applies an entry. `run` executes its command, unless it has none or the command ran before.
pub(super) fn apply_entry(
    sessions: &mut Sessions,
    index: u64,
    entry: &Entry,
    run: impl FnOnce(&[u8]) -> Bytes,
) -> Result<Reply, RestoreError> {
    Ok(match &entry.payload {
        Payload::Noop => Reply::Nothing,
        Payload::Members(members) => {
            let registry = sessions.registry();
            let limited = registry.and_then(|(_, registry)| registry.limited_to(members));
            if let Some(registry) = limited {
                register(sessions, index, registry);
            }
            Reply::Nothing
        }
        Payload::Registry(registry) => {
            register(sessions, index, (**registry).clone());
            Reply::Nothing
        }
        Payload::Command(command) => Reply::Command(run(command)),
        Payload::Session(request) => {
            Reply::Session(sessions.handle(index, entry.time, request, run))
        }
        Payload::StateVersion(version) => {
            check_version(*version)?;
            *sessions = take(sessions).with_version(*version);
            Reply::Nothing
        }
    })
}

/// Records the identity of the cluster. All members know this version when the first registry is
/// appended.
fn register(sessions: &mut Sessions, index: u64, registry: Registry) {
    let version = sessions.version().max(StateVersion::REGISTRY);
    *sessions = take(sessions)
        .with_version(version)
        .with_registry(Some((index, registry)));
}
