//! The settings of a node.

use std::collections::BTreeSet;
use std::time::Duration;

use thiserror::Error;

use crate::Clock;
use crate::raft::{MAX_MEMBERS, Members, NodeId, Settings};

/// The settings of a node. Create them with [`Config::new`] and change the fields you need;
/// [`Node::start`](crate::Node::start) validates them.
///
/// ```
/// use std::time::Duration;
/// use biglock::Config;
///
/// let mut config = Config::new(1, [1, 2, 3]);
/// config.election_timeout_min = Duration::from_millis(50);
/// config.election_timeout_max = Duration::from_millis(100);
/// config.heartbeat_interval = Duration::from_millis(10);
/// ```
///
/// Six fields were renamed, and their former names still work: `heartbeat`, `max_in_flight`,
/// `max_unapplied`, `max_reads`, `snapshot_every`, `keep_entries`. Of the two names of a setting,
/// the one that differs from the default counts; if both do, the new name. An assignment to one
/// name does not change what the other one reads.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// This node.
    pub id: NodeId,
    /// The nodes that form a new cluster, this one included: 1 to 9 nodes, the same list on every
    /// node. The storage keeps the list. Once the log contains a change of the members
    /// ([`Node::change_members`](crate::Node::change_members)), the log counts. A later start may
    /// name the current members, with an [identity](crate::Storage::identity) also if this node has
    /// missed the change. Lists that it cannot have missed are refused:
    /// [`OtherMembers`](crate::raft::OtherMembers). Empty for a node that [joins](Config::joining).
    pub members: BTreeSet<NodeId>,
    /// The shortest time without a leader after which a node starts an election. Default: 150 ms.
    pub election_timeout_min: Duration,
    /// The longest time without a leader after which a node starts an election. The wider the
    /// range, the rarer are split votes (paper, figure 16). Twice the shortest is usual. A node
    /// with peers warns at its start about less than 1.2 times. Default: 300 ms.
    pub election_timeout_max: Duration,
    /// Whether the followers of a silent leader campaign in the order of their ids: the first one
    /// with an up-to-date log at the shortest election timeout, the others later in the range.
    /// After a late heartbeat, all of them wait longer for a while.
    /// Further timeouts are random. After a failed election their range reaches at least to twice
    /// the shortest, and they grow up to eightfold while elections keep failing. If false, all
    /// timeouts are random and within the range, as in the paper. Default: true.
    pub ordered_succession: bool,
    /// The time between two heartbeats of a leader. At most half of the shortest election timeout;
    /// a fifth is better, because heartbeats can be lost. Default: 30 ms.
    #[doc(alias = "heartbeat_tick")]
    pub heartbeat_interval: Duration,
    /// Whether a candidate first asks the voters if they would elect it (pre-vote). A node that was
    /// disconnected then does not disturb the cluster when it returns (dissertation, 9.6). Costs
    /// one more round trip per election. Use it together with `check_quorum`: voters refuse while
    /// they receive heartbeats, even from a leader that receives nothing. Default: true.
    pub pre_vote: bool,
    /// Whether a leader steps down if it receives no messages from a majority for the longest
    /// election timeout (dissertation, 6.2). Default: true.
    pub check_quorum: bool,
    /// For how long after a heartbeat that a majority answered a leader serves reads without
    /// another round trip (dissertation, 6.4.1). **Safe only if the clocks of all nodes run at the
    /// same speed**; the difference between the lease and the shortest election timeout is the
    /// tolerance. At most nine tenths of the shortest election timeout; more than 900 ms has no
    /// further effect. Needs `check_quorum` on every node, and a clock that counts while the
    /// machine is suspended: [`Clock::counts_suspension`]. Default: `None`, every read costs a
    /// round trip.
    ///
    /// Timeouts and leases can be changed node by node. A leader uses its lease only while a
    /// majority has leases, too. A node with a lease that restarts does not vote for a second. To
    /// switch leases off, leave each node stopped for a second.
    #[doc(alias = "LeaderLeaseTimeout")]
    pub lease: Option<Duration>,
    /// The most messages with entries that are in flight to one follower. Further entries wait, and
    /// share the next message. Default: 16.
    pub max_inflight_messages: usize,
    /// The most bytes of entries that are in the log and not yet applied on this node. Beyond it a
    /// leader refuses proposals as [busy](crate::ProposeError::Busy), and a follower whose state
    /// machine lags drops further entries as if they were lost. Leave room for what is in flight:
    /// at least `max_inflight_messages` messages of the transport. Default: 64 MiB.
    pub max_unapplied_bytes: usize,
    /// The most reads that wait on this node. Default: 65,536.
    pub max_pending_reads: usize,
    /// After how many bytes of entries the node takes a snapshot, which replaces them in the log.
    /// If the storage has files for snapshots, as [`DiskStorage`](crate::DiskStorage) does, it
    /// waits until the entries take about as many bytes as the latest snapshot. Default: 64 MiB.
    #[doc(alias = "SnapshotThreshold")]
    pub snapshot_after_bytes: usize,
    /// How many entries before the end of a snapshot stay in memory, for followers that are
    /// slightly behind. Default: 1,024.
    #[doc(alias = "TrailingLogs")]
    pub trailing_entries: u64,
    /// The seed of the random part of the election timeouts, for repeatable tests. Nothing else
    /// depends on it. Use a different seed on each node. Default: a new one at each start.
    pub seed: Option<u64>,
    /// The source of time. Default: the monotonic clock of the machine.
    pub clock: Clock,
    joins: bool,

    // For earlier releases. `compat/fields.rs` reads them.
    /// The former name of [`heartbeat_interval`](Config::heartbeat_interval).
    /// Used only if that field has its default.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `heartbeat_interval`, whose changes it does not show")]
    pub heartbeat: Duration,
    /// The former name of [`max_inflight_messages`](Config::max_inflight_messages).
    /// Used only if that field has its default.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `max_inflight_messages`, whose changes it does not show")]
    pub max_in_flight: usize,
    /// The former name of [`max_unapplied_bytes`](Config::max_unapplied_bytes).
    /// Used only if that field has its default.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `max_unapplied_bytes`, whose changes it does not show")]
    pub max_unapplied: usize,
    /// The former name of [`max_pending_reads`](Config::max_pending_reads).
    /// Used only if that field has its default.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `max_pending_reads`, whose changes it does not show")]
    pub max_reads: usize,
    /// The former name of [`snapshot_after_bytes`](Config::snapshot_after_bytes).
    /// Used only if that field has its default.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `snapshot_after_bytes`, whose changes it does not show")]
    pub snapshot_every: usize,
    /// The former name of [`trailing_entries`](Config::trailing_entries).
    /// Used only if that field has its default.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `trailing_entries`, whose changes it does not show")]
    pub keep_entries: u64,
}

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(30);
const MAX_INFLIGHT_MESSAGES: usize = 16;
const MAX_UNAPPLIED_BYTES: usize = 64 << 20;
const MAX_PENDING_READS: usize = 65_536;
const SNAPSHOT_AFTER_BYTES: usize = 64 << 20;
const TRAILING_ENTRIES: u64 = 1024;

impl Config {
    /// A node of a new cluster with these members, and the defaults above.
    #[allow(deprecated, reason = "the former names have the same defaults")]
    pub fn new(id: u64, members: impl IntoIterator<Item = u64>) -> Config {
        Config {
            id: NodeId(id),
            members: members.into_iter().map(NodeId).collect(),
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(300),
            ordered_succession: true,
            heartbeat_interval: HEARTBEAT_INTERVAL,
            pre_vote: true,
            check_quorum: true,
            lease: None,
            max_inflight_messages: MAX_INFLIGHT_MESSAGES,
            max_unapplied_bytes: MAX_UNAPPLIED_BYTES,
            max_pending_reads: MAX_PENDING_READS,
            snapshot_after_bytes: SNAPSHOT_AFTER_BYTES,
            trailing_entries: TRAILING_ENTRIES,
            seed: None,
            clock: Clock::monotonic(),
            joins: false,
            heartbeat: HEARTBEAT_INTERVAL,
            max_in_flight: MAX_INFLIGHT_MESSAGES,
            max_unapplied: MAX_UNAPPLIED_BYTES,
            max_reads: MAX_PENDING_READS,
            snapshot_every: SNAPSHOT_AFTER_BYTES,
            keep_entries: TRAILING_ENTRIES,
        }
    }

    /// A node that waits until it is added to an existing cluster, with
    /// [`Node::change_members`](crate::Node::change_members) on that cluster's leader. It knows no
    /// members until a leader sends them, and starts no election before that.
    pub fn joining(id: u64) -> Config {
        Config {
            joins: true,
            ..Config::new(id, [])
        }
    }

    /// Checks the settings, and returns those that the protocol needs.
    ///
    /// # Errors
    /// The first setting that is wrong, and the remedy.
    pub fn validate(&self) -> Result<Settings, ConfigError> {
        let (min, max) = (self.election_timeout_min, self.election_timeout_max);
        match self.members.len() {
            0 if self.joins => {}
            0 => return Err(ConfigError::NoMembers),
            n if n > MAX_MEMBERS => return Err(ConfigError::TooManyMembers { members: n }),
            _ => {}
        }
        if !self.joins && !self.members.contains(&self.id) {
            return Err(ConfigError::NotAMember { id: self.id });
        }
        if min > max {
            return Err(ConfigError::EmptyElectionTimeout { min, max });
        }
        let mut settings = Settings::new(self.id, Members::voting(self.members.iter().copied()));
        settings.election_timeout_min = min;
        settings.election_timeout_max = max;
        settings.pre_vote = self.pre_vote;
        settings.check_quorum = self.check_quorum;
        settings.lease = self.lease;
        settings.heartbeat = self.heartbeat_interval;
        settings.max_in_flight = self.max_inflight_messages;
        settings.max_unapplied = self.max_unapplied_bytes;
        settings.max_reads = self.max_pending_reads;
        settings.snapshot_every = self.snapshot_after_bytes;
        settings.keep_entries = self.trailing_entries;
        self.apply_former_fields(&mut settings);

        let heartbeat = settings.heartbeat;
        if heartbeat.is_zero() {
            return Err(ConfigError::NoHeartbeat);
        }
        if heartbeat > min / 2 {
            return Err(ConfigError::HeartbeatTooSlow { heartbeat, min });
        }
        if let Some(lease) = self.lease {
            if !self.check_quorum {
                return Err(ConfigError::LeaseWithoutQuorum);
            }
            if lease > min / 10 * 9 {
                return Err(ConfigError::LeaseTooLong { lease, min });
            }
            if !self.clock.counts_suspension() {
                return Err(ConfigError::LeaseWithoutClock);
            }
        }
        if settings.max_in_flight == 0 {
            return Err(ConfigError::NothingInFlight);
        }
        Ok(settings)
    }
}

/// A [`Config`] that no node can start with. Nothing was started or changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The cluster is empty.
    #[error("the cluster has no members: list all nodes, this one included")]
    NoMembers,
    /// The cluster is too large.
    #[error("the cluster has {members} members: at most {MAX_MEMBERS} can vote")]
    TooManyMembers {
        /// How many there are.
        members: usize,
    },
    /// This node is not in its own cluster.
    #[error("{id} is not in its own list of members: add it, or correct its id")]
    NotAMember {
        /// This node.
        id: NodeId,
    },
    /// The range of election timeouts is upside down.
    #[error("the shortest election timeout, {min:?}, is longer than the longest, {max:?}")]
    EmptyElectionTimeout {
        /// The shortest.
        min: Duration,
        /// The longest.
        max: Duration,
    },
    /// The heartbeat is zero.
    #[error("the heartbeat is zero: a tenth to a fifth of the shortest election timeout is usual")]
    NoHeartbeat,
    /// One lost heartbeat would start an election.
    #[error(
        "a heartbeat every {heartbeat:?} is too slow for election timeouts from {min:?}: one that \
         is lost would start an election; make it at most half"
    )]
    HeartbeatTooSlow {
        /// The heartbeat.
        heartbeat: Duration,
        /// The shortest election timeout.
        min: Duration,
    },
    /// A lease needs voters that refuse to vote meanwhile.
    #[error(
        "a lease needs check_quorum, on every node: without it the others may elect another \
         leader at any time"
    )]
    LeaseWithoutQuorum,
    /// The lease would outlast the time for which the voters refuse.
    #[error(
        "a lease of {lease:?} is too long for election timeouts from {min:?}: make it at most \
         nine tenths, and shorter if clocks drift apart"
    )]
    LeaseTooLong {
        /// The lease.
        lease: Duration,
        /// The shortest election timeout.
        min: Duration,
    },
    /// The lease of a suspended leader would not end.
    #[error(
        "a lease needs a clock that counts while the machine is suspended, which this system \
         does not have: remove the lease"
    )]
    LeaseWithoutClock,
    /// Nothing could be sent.
    #[error("max_inflight_messages is zero: the leader could send nothing; 16 is usual")]
    NothingInFlight,
    /// The transport's messages are too small for a list of members.
    #[error(
        "the transport carries {max_payload} bytes in a message: at least {MIN_PAYLOAD} are needed"
    )]
    MessagesTooSmall {
        /// What it carries, in bytes.
        max_payload: usize,
    },
}

/// What every transport must carry in a message, in bytes: a list of members with their addresses.
pub const MIN_PAYLOAD: usize = 1024;
