//! Checks an in-process node against the specification after each step, by reading its state
//! directly. The loom models, the explorer and the simulator use this instead of trace files.

use biglock::node::Recorder;
use biglock::raft::{Checkpoint, Payload, Raft, WriteId};
use biglock::{HardState, Position, RoleKind, Stored};

use super::{Action, Cluster, Refused, refused};

/// Follows one node from its start, and checks each state change against the specification.
#[derive(Clone, Debug, Default)]
pub struct Watched {
    recorder: Recorder,
    fingerprint: Option<Fingerprint>,
    checkpoint: Option<Checkpoint>,
}

/// A cheap summary of a node's state. If it has not changed, the step need not be checked against
/// the specification's actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fingerprint {
    changes: WriteId,
    durable: WriteId,
    role: RoleKind,
    commit: u64,
    stopped: bool,
}

impl Watched {
    /// Checks the node's current state against the specification. The first call is checked as the
    /// node's startup, and each later call as a step from the previous state.
    ///
    /// # Errors
    /// If the specification does not allow the step, or the step fails the single-node checks in
    /// [`Checkpoint`].
    pub fn step(
        &mut self,
        cluster: &mut Cluster,
        raft: &Raft,
        stopped: bool,
    ) -> Result<Vec<Action>, Refused> {
        let actions = self.refine(cluster, raft, stopped)?;
        let checked = match &mut self.checkpoint {
            Some(checkpoint) => checkpoint.advance(raft),
            None => {
                if let Some(node) = cluster.nodes.get_mut(&raft.id()) {
                    node.forgets_promises = raft.settings().lease.is_none();
                }
                Checkpoint::start(raft).map(|first| self.checkpoint = Some(first))
            }
        };
        checked.map_err(|property| refused(raft.id(), format!("breaks a property: {property}")))?;
        Ok(actions)
    }

    fn refine(
        &mut self,
        cluster: &mut Cluster,
        raft: &Raft,
        stopped: bool,
    ) -> Result<Vec<Action>, Refused> {
        let fingerprint = Fingerprint {
            changes: raft.latest_write(),
            durable: raft.durable_write(),
            role: raft.role().kind(),
            commit: raft.commit(),
            stopped,
        };
        let before = self.fingerprint.replace(fingerprint);
        if before == Some(fingerprint) {
            return Ok(Vec::new());
        }
        if before.is_none_or(|before| before.changes != fingerprint.changes) {
            uses_latest_members(raft)?;
            cluster.record_members(raft);
        }
        let starts = self.recorder.is_new();
        let note = self.recorder.note("", "", raft, stopped);
        if starts {
            cluster.start(raft.id(), &note.now, &note.marks())
        } else {
            cluster.step(raft.id(), &note.now, &note.marks())
        }
    }
}

/// Checks that "a server always uses the latest configuration in its log" (section 6), or else the
/// configuration in its snapshot. The node caches its configuration, so this function recomputes it
/// from the log and the snapshot to detect a stale cache.
///
/// # Errors
/// If the node uses a different configuration.
pub fn uses_latest_members(raft: &Raft) -> Result<(), Refused> {
    let log = raft.log().iter();
    let named = log.filter_map(|(_, entry)| match &entry.payload {
        Payload::Members(members) => Some(members),
        _ => None,
    });
    let named = named.last();
    let snapshot = raft.snapshot();
    if named.is_none() && raft.log().before() > snapshot.map_or(Position::default(), |s| s.last) {
        // Skip the check, because the latest membership change could be in an entry that is no
        // longer in memory.
        return Ok(());
    }
    let latest = named.or(snapshot.map(|snapshot| &snapshot.members));
    let latest = latest.unwrap_or(&raft.settings().members);
    if raft.members() == latest {
        return Ok(());
    }
    let why = format!(
        "uses the members {}, and the latest in its log and snapshot are {} (section 6)",
        raft.members(),
        latest
    );
    Err(refused(raft.id(), why))
}

/// Checks that the disk really holds the term, vote and entries that the node treats as durable.
///
/// # Errors
/// If any of them is missing from the disk, or if the node has nothing left to write and the disk
/// still has entries that the node has removed.
pub fn is_on_disk(raft: &Raft, disk: &Stored) -> Result<(), Refused> {
    let hard_state = raft.hard_state();
    if raft.is_hard_state_durable() && disk.hard_state != hard_state {
        let why = format!(
            "treats {} as durable, and its disk holds {}: durable state must survive a crash (figure 2)",
            in_words(hard_state),
            in_words(disk.hard_state)
        );
        return Err(refused(raft.id(), why));
    }
    // Check only the first and the last durable entry of each term. Terms never decrease along a
    // log, so if the disk has those two entries, it also has all entries between them.
    let log = raft.log();
    let mut index = raft.durable_log();
    while let Some(term) = log.term_at(index).filter(|_| index > 0) {
        let first = log.first_of(term).min(index);
        for index in [index, first] {
            if !holds(disk, Position { term, index }) {
                let why = format!(
                    "treats entry {index} of {term} as durable, and it is not on its disk: durable state must survive a crash (figure 2)"
                );
                return Err(refused(raft.id(), why));
            }
        }
        if first <= log.first() {
            break;
        }
        index = first - 1;
    }
    let Position { term, index } = disk.log.last();
    if raft.is_durable() && index > log.last().index {
        let why = format!(
            "has nothing to write, and its disk still has entry {index} of {term}: a deleted \
             entry must not return after a crash (5.3)"
        );
        return Err(refused(raft.id(), why));
    }
    Ok(())
}

fn in_words(HardState { term, voted_for }: HardState) -> String {
    match voted_for {
        Some(candidate) => format!("{term} with a vote for {candidate}"),
        None => format!("{term} without a vote"),
    }
}

/// Whether this entry would survive a crash.
fn holds(disk: &Stored, entry: Position) -> bool {
    entry.index <= disk.log.before().index || disk.log.contains(entry)
}
