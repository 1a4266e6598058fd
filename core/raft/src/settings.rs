//! The settings of a node.

use std::time::Duration;

use crate::{Entry, Members, NodeId};

/// The settings of a node. They are fixed when it starts. `Config` creates valid ones.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Settings {
    /// This node's ID.
    pub id: NodeId,
    /// The members of a new cluster. They apply until the log or a snapshot contains a
    /// configuration. Empty for a node that waits to be added to a cluster.
    pub members: Members,
    /// The minimum election timeout (5.2).
    pub election_timeout_min: Duration,
    /// The maximum election timeout.
    pub election_timeout_max: Duration,
    /// The interval at which a leader sends heartbeats, and at which unanswered requests are
    /// resent.
    pub heartbeat: Duration,
    /// Whether to run a pre-vote before the term is increased (dissertation, 9.6). Even if this is
    /// false, a node uses pre-votes in a few situations, for example when it seems to have missed a
    /// membership change.
    pub pre_vote: bool,
    /// Whether a leader steps down when it has lost contact with a majority (dissertation, 6.2),
    /// and whether a node refuses its vote while it is in contact with a leader (4.2.3).
    pub check_quorum: bool,
    /// The duration of the leader's lease, during which it serves reads without contacting the
    /// followers (dissertation, 6.4.1). `None` disables leases.
    ///
    /// The lease starts when the leader sends a heartbeat that a majority then acknowledges. It is
    /// safe only if `min(lease, 900 ms) + clock drift <= min(election_timeout_min, 1 s)`.
    pub lease: Option<Duration>,
    /// The maximum size of the entries, or of the snapshot data, in one message, in bytes.
    pub max_payload: usize,
    /// The maximum number of unanswered messages with entries or snapshot chunks per follower.
    pub max_in_flight: usize,
    /// The maximum size of the entries that are not yet applied on this node, in bytes. Above it, a
    /// leader refuses proposals as busy and a follower accepts no more entries for now.
    pub max_unapplied: usize,
    /// The maximum number of pending reads.
    pub max_reads: usize,
    /// The size of the log, in bytes, at which a snapshot is due.
    pub snapshot_every: usize,
    /// The number of entries that stay in memory after a snapshot, for followers that lag a little.
    pub keep_entries: u64,
}

impl Settings {
    /// Creates the settings for the node `id` in a cluster of `members`, with `Config`'s defaults.
    pub fn new(id: NodeId, members: Members) -> Settings {
        Settings {
            id,
            members,
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(300),
            heartbeat: Duration::from_millis(30),
            pre_vote: true,
            check_quorum: true,
            lease: None,
            max_payload: 64 << 10,
            max_in_flight: 16,
            max_unapplied: 64 << 20,
            max_reads: 65_536,
            snapshot_every: 64 << 20,
            keep_entries: 1024,
        }
    }

    /// The maximum length of a command, in bytes, unless [large messages](crate::LongMessages) are
    /// enabled. This is the payload of one message, minus the overhead of a log entry and a session
    /// request.
    pub fn max_command(&self) -> usize {
        self.max_payload.saturating_sub(Entry::OVERHEAD + 48)
    }

    /// The timeout for operations that need no disk write, such as reads.
    #[doc(hidden)]
    pub fn operation_timeout(&self) -> Duration {
        self.election_timeout_max.saturating_mul(3)
    }

    /// The timeout for a disk write, and for callers that wait for one.
    ///
    /// A disk that is fast enough for an election to succeed also meets this timeout. So if all
    /// disks are equally slow, an elected leader does not step down because of its disk.
    #[doc(hidden)]
    pub fn write_timeout(&self) -> Duration {
        self.election_timeout_max.saturating_mul(10)
    }
}
