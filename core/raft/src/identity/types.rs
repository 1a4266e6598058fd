//! The identities that storages keep, and that entries and messages contain.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Members, NodeId};

/// The random number of a cluster. It is that of the data folder whose node first led it. Operators
/// do not choose it, unlike the cluster number of a transport. If most members are lost, the
/// cluster of the survivor gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

impl ClusterId {
    /// The lower half of the number of a recovered cluster.
    const RECOVERED: u32 = 0x7265_636f;

    /// The number of a cluster that continues the log of a lost one in this folder.
    #[doc(hidden)]
    pub fn recovered(folder: StorageId) -> ClusterId {
        ClusterId((folder.0 << 32) | u64::from(ClusterId::RECOVERED))
    }
}

/// The random number of a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StorageId(pub u64);

impl StorageId {
    /// In place of the number of a folder that has lost acknowledged entries. No folder has it, so
    /// its node is refused until it is removed and added again.
    pub const LOST: StorageId = StorageId(0);
}

/// The identity of a cluster, as its log contains it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Registry {
    /// The cluster.
    pub cluster: ClusterId,
    /// The data folder of each member. `None` if its storage has no number. A member that is
    /// missing has not told its folder yet.
    pub folders: BTreeMap<NodeId, Option<StorageId>>,
}

impl Registry {
    /// This registry without the nodes that are not members. `None` if all are.
    #[doc(hidden)]
    pub fn limited_to(&self, members: &Members) -> Option<Registry> {
        let mut limited = self.clone();
        limited.folders.retain(|id, _| members.contains(*id));
        (limited != *self).then_some(limited)
    }

    /// The number by which a client knows a session, minus the index that opened it.
    ///
    /// A recovered cluster uses indexes again at which the lost one may have opened sessions, so it
    /// has a random offset. The log and the table have the plain index. So the offset is no rule of
    /// the replicated state, and a release without it derives the same state.
    pub(crate) fn session_offset(&self) -> u64 {
        if self.cluster.0 as u32 == ClusterId::RECOVERED {
            ((self.cluster.0 >> 32) + 1) << 20
        } else {
            0
        }
    }

    pub(super) fn folder(&self, id: NodeId) -> Option<StorageId> {
        self.folders.get(&id).copied().flatten()
    }
}

/// A registry, and the index of the entry that set it.
pub type RegistryAt = (u64, Registry);

/// The identity that a data folder contains.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Identity {
    /// The folder.
    pub folder: StorageId,
    /// The latest registry that the node knew to be committed. A copy of what the log or the
    /// snapshot contains, because a node may vote before it has restored its snapshot.
    pub registry: Option<RegistryAt>,
}

/// The cluster and the data folder that a request is meant for. What is unknown matches everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ExpectedIdentity {
    /// The cluster of the sender.
    pub cluster: Option<ClusterId>,
    /// The data folder by which the sender knows the receiver.
    pub folder: Option<StorageId>,
}

/// What a node tells another one about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Introduction {
    /// Its cluster, if it knows that its registry is committed.
    pub cluster: Option<ClusterId>,
    /// Its data folder.
    pub folder: Option<StorageId>,
    /// Whether the receiver is in its registry.
    pub member: bool,
    /// The data folder by which it knows the receiver.
    pub yours: Option<StorageId>,
    /// Whether the receiver should introduce itself, too.
    pub asks: bool,
}

/// Why two nodes do not work together, as one of them sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Mismatch {
    /// The other node belongs to another cluster.
    OtherCluster,
    /// The other node has another data folder than the one with which it became a member.
    OtherFolder,
    /// The other node has lost entries that it had acknowledged.
    OtherLost,
    /// The other node knows this one by another data folder.
    ThisFolder,
    /// The other node knows that this one has lost entries that it had acknowledged.
    ThisLost,
    /// The other node belongs to a cluster, and this one is no member of it.
    NoMember,
}

impl Mismatch {
    /// Whether the data folder of the node that sees the mismatch is the wrong one.
    pub fn concerns_this_node(self) -> bool {
        match self {
            Mismatch::ThisFolder | Mismatch::ThisLost | Mismatch::NoMember => true,
            Mismatch::OtherCluster | Mismatch::OtherFolder | Mismatch::OtherLost => false,
        }
    }
}

/// Completes a sentence about the other node.
impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mismatch::OtherCluster => "belongs to another cluster",
            Mismatch::OtherFolder => {
                "has another data folder than the one with which it became a member"
            }
            Mismatch::OtherLost => {
                "has lost entries that it had acknowledged, as with an old copy of its data folder"
            }
            Mismatch::ThisFolder => "knows this node by another data folder",
            Mismatch::ThisLost => {
                "knows that this node has lost entries that it had acknowledged, as with an old \
                 copy of its data folder"
            }
            Mismatch::NoMember => "belongs to a cluster of which this node is no member",
        })
    }
}
