//! What the operator should do about a node that has no leader. Each text follows the cause.

use std::collections::BTreeMap;
use std::fmt;

use super::Votes;
use crate::raft::{Mismatch, NodeId, Refusal};

const REPLACE: &str =
    "remove the node from the cluster, and add a node with a new ID and a new data directory";

const RECOVER: &str = ". If no majority can be started with your data, stop all nodes, and see \
    `biglock recover --help`";

/// Only a voter without any entry refuses because of its configuration, so its directory holds
/// nothing that could be lost.
pub(super) fn for_bootstrap(f: &mut fmt::Formatter<'_>, votes: &Votes) -> fmt::Result {
    let any = |what: Refusal| votes.refused.values().any(|why| *why == what);
    if !votes.silent.is_empty() {
        f.write_str(". Start the missing members, and check their addresses")?;
    }
    if any(Refusal::OtherMembers) {
        f.write_str(
            ". Compare the lists. Stop the node with the wrong one, delete its data directory, \
             which has no entry, and create it again with the right list",
        )?;
    }
    if any(Refusal::Joining) {
        f.write_str(
            ". Stop the joining node, delete its data directory, which has no entry, and create \
             it again with the list of initial members, without `--join`",
        )?;
    }
    f.write_str(". If this cluster has run before, start this node with the data that it had")
}

pub(super) fn for_lost_data(f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(
        f,
        ". Check that its volume is mounted, and start it with the data directory that it had. If \
         there is none and the others serve your data, {REPLACE}{RECOVER}"
    )
}

pub(super) fn for_copies(f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(
        ". Start all voters. If you cannot, and the copied node has not run since the copy was \
         taken, confirm that: stop the node, delete the file biglock.place in its data directory, \
         and start it again",
    )?;
    f.write_str(RECOVER)
}

pub(super) fn for_lost_entries(f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(
        ". Start all voters, because a missing one may have the only copy of acknowledged writes. \
         If you cannot, or no leader results, stop all nodes, and see `biglock recover --help`",
    )
}

pub(super) fn for_successor(f: &mut fmt::Formatter<'_>, by: NodeId) -> fmt::Result {
    write!(
        f,
        ". If that is a mistake or a practice restore, stop the process at the address of {by}, \
         and this cluster will continue. Otherwise, stop this node and the other old ones, and \
         keep their data directories until you have checked the new cluster's data"
    )
}

/// Writes what the operator should do about the mismatches. A node cannot tell which side has the
/// real data: if a majority has lost its directories, the last good node is the one that is
/// refused. So every remedy keeps the directories, and makes a replacement depend on a check.
pub(super) fn for_mismatches(
    f: &mut fmt::Formatter<'_>,
    all: &BTreeMap<NodeId, Mismatch>,
) -> fmt::Result {
    let any = |what: Mismatch| all.values().any(|why| *why == what);
    let join = "start a joining node with a new ID and a new data directory, and add it";
    f.write_str(". Keep every data directory, because any of them may hold the only copy. ")?;
    if any(Mismatch::ThisLost) {
        // The node may have been started from an outdated copy of its data directory. Do not advise
        // returning to the original directory. The original lacks any votes cast since the switch,
        // so the cluster rejects it too.
        write!(
            f,
            "Stop this node. If the others serve your data, {REPLACE}"
        )?;
    } else if any(Mismatch::ThisFolder) {
        write!(
            f,
            "Start this node with the data directory that it had. If that is lost and the others \
             serve your data, {REPLACE}"
        )?;
    } else if any(Mismatch::NoMember) {
        write!(
            f,
            "This node was removed, or was not created as a joining node. If the others serve your \
             data, {join}"
        )?;
    } else if any(Mismatch::OtherCluster) {
        // An initial member that has never run has no predecessor, so it keeps its ID. The new
        // cluster may also need its vote to elect the first leader.
        write!(
            f,
            "Check the addresses of the nodes, and start each with the data directory that it \
             had. To join the other cluster, if it serves your data, {join} (an initial member \
             that has never run there keeps its ID and its member list)"
        )?;
    } else if any(Mismatch::OtherFolder) {
        f.write_str("Start those nodes with the data directories that they had")?;
    } else {
        f.write_str(
            "Those nodes are now refused with any data directory, and this node may have the only \
             copy of the latest writes",
        )?;
    }
    f.write_str(RECOVER)
}
