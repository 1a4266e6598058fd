//! How the extensions' messages are encoded. No other module knows these layouts.
//!
//! [`Body`] never gains variants or fields, so that transports and earlier releases keep working.
//! What Biglock adds to Raft therefore travels inside Raft's own messages:
//!
//! | meaning | encoded as |
//! |---|---|
//! | [`ExtensionMessage::SlotOffer`] | TimeoutNow from a node that is not the receiver's leader |
//! | any other [`ExtensionMessage`] | a ReadIndex request or reply with a reserved read ID |
//! | the initial members' hash, or the common index | the upper half of a pre-vote's attempt ID |
//! | a voter's [`Doubt`] | inverted bits in the attempt ID of its reply |
//! | a follower's `Doubt` | an impossible heartbeat round in its rejection of AppendEntries |
//! | [`LeaseTerms`] | the high bits of a [`HeartbeatRound`] |
//!
//! A node [decodes](Raft::decode) each message once, when it arrives.

use std::time::Duration;

use biglock_base::Time;

use crate::paper::election::voter::PreVote;
use crate::{
    AppendResult, Body, Conflict, HeartbeatRound, Members, Message, NodeId, Raft, Role,
    StateVersion, UsableSpace, Versions,
};

/// What an incoming message means.
#[derive(Clone, Copy)]
pub(crate) enum Meaning {
    /// Just what its [`Body`] says.
    Plain,
    PreVote {
        request: PreVote,
        /// The [hash](members_hash) of the initial members, if the candidate's log is empty.
        members_hash: Option<u32>,
        /// The candidate's [common index](crate::Marks::common), or 0 if it knows none.
        common_index: u64,
    },
    /// A voter in doubt answers the receiver's current pre-vote.
    DoubtedPreVoteReply(Doubt),
    /// A follower whose storage is a copy rejects an AppendEntries.
    RejectionByCopy(Conflict),
    Extension(ExtensionMessage),
}

/// A message that Raft itself does not have.
#[derive(Clone, Copy)]
pub(crate) enum ExtensionMessage {
    /// Asks for the latest versions that the receiver supports.
    VersionQuery,
    VersionReply(Versions),
    /// Asks the receiver for an [`Introduction`](crate::Introduction).
    IdentityQuery,
    /// Tells a candidate of a commit index after the end of its log.
    Committed(u64),
    /// Tells a voter the common index.
    CommonIndex(u64),
    /// Tells a leader or candidate that the sender's disk space is low.
    SpaceReport(UsableSpace),
    /// Invites another follower to campaign early, because the leader seems dead.
    SlotOffer,
}

/// Why the log behind a reply cannot be trusted.
#[derive(Clone, Copy)]
pub(crate) enum Doubt {
    /// It may lack entries that its node had acknowledged, as a copy of a storage may.
    Possible,
    /// It certainly lacks such an entry.
    Certain,
}

// The reserved read IDs. A node ignores a reply with an ID that it does not know.
const VERSIONS: u64 = u64::MAX;
const IDENTITY: u64 = u64::MAX - 1;
const COMMITTED: u64 = u64::MAX - 2;
const COMMON_INDEX: u64 = u64::MAX - 3;
const SPACE: u64 = u64::MAX - 4;

// The bits of the attempt ID that a voter inverts for each kind of doubt.
const POSSIBLE_LOSS: u64 = u64::MAX;
const CERTAIN_LOSS: u64 = u32::MAX as u64;

/// Replaces the heartbeat round in the rejections of a node in doubt. A leader's rounds start at 1,
/// so a leader that does not know this value takes the rejection for a late one, and expels nobody.
const FROM_A_COPY: HeartbeatRound = HeartbeatRound {
    round: 0,
    sent: Time::from_nanos(1),
};

/// Set in a version reply by a program that has several versions of its service, and can apply the
/// upgrade entries of this release. Release 0.5.0 would stop at such an entry. It neither sets nor
/// reads this bit.
const CAN_UPGRADE: u64 = 1 << 24;

impl Raft {
    /// What `message` means to this node. Also restores the attempt ID in a doubted pre-vote reply.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(crate) fn decode(&self, message: &mut Message) -> Meaning {
        let term = message.term;
        Meaning::Extension(match *message.body.inner_mut() {
            Body::PreVote { attempt, last } => {
                let upper = (attempt >> 32) as u32;
                return Meaning::PreVote {
                    request: PreVote {
                        term,
                        attempt,
                        last,
                    },
                    members_hash: (last.index == 0).then_some(upper),
                    common_index: match !upper {
                        u32::MAX => 0,
                        distance => last.index.saturating_sub(distance.into()),
                    },
                };
            }
            Body::PreVoteReply {
                ref mut attempt, ..
            } if let Role::PreCandidate { attempt: own, .. } = self.role => {
                let doubt = match *attempt ^ own {
                    POSSIBLE_LOSS => Doubt::Possible,
                    CERTAIN_LOSS => Doubt::Certain,
                    _ => return Meaning::Plain,
                };
                *attempt = own;
                return Meaning::DoubtedPreVoteReply(doubt);
            }
            Body::AppendReply {
                beat: FROM_A_COPY,
                answer: AppendResult::Conflict(conflict),
            } => return Meaning::RejectionByCopy(conflict),
            Body::TimeoutNow if (self.leader(), self.term()) != (Some(message.from), term) => {
                ExtensionMessage::SlotOffer
            }
            Body::ReadIndex { read: VERSIONS } => ExtensionMessage::VersionQuery,
            Body::ReadIndex { read: IDENTITY } => ExtensionMessage::IdentityQuery,
            Body::ReadIndexReply {
                read,
                index: Some(value),
            } => match read {
                VERSIONS => ExtensionMessage::VersionReply(Versions::unpack(value)),
                COMMITTED => ExtensionMessage::Committed(value),
                COMMON_INDEX => ExtensionMessage::CommonIndex(value),
                SPACE => ExtensionMessage::SpaceReport(UsableSpace::unpack(value)),
                _ => return Meaning::Plain,
            },
            _ => return Meaning::Plain,
        })
    }
}

impl ExtensionMessage {
    pub(crate) fn encode(self) -> Body {
        let (read, index) = match self {
            Self::SlotOffer => return Body::TimeoutNow,
            Self::VersionQuery => return Body::ReadIndex { read: VERSIONS },
            Self::IdentityQuery => return Body::ReadIndex { read: IDENTITY },
            Self::VersionReply(versions) => (VERSIONS, Some(versions.pack())),
            Self::Committed(index) => (COMMITTED, Some(index)),
            Self::CommonIndex(index) => (COMMON_INDEX, Some(index)),
            Self::SpaceReport(space) => (SPACE, Some(space.pack())),
        };
        Body::ReadIndexReply { read, index }
    }
}

impl Body {
    /// The identity check needs to know this before the message is decoded.
    pub(crate) fn is_identity_query(&self) -> bool {
        matches!(self, Body::ReadIndex { read: IDENTITY })
    }

    /// Adds `doubt` to a pre-vote reply or a rejection of AppendEntries. No other message has one.
    pub(crate) fn add_doubt(&mut self, doubt: Doubt) {
        match self {
            Body::PreVoteReply { attempt, .. } => match doubt {
                Doubt::Possible => *attempt ^= POSSIBLE_LOSS,
                Doubt::Certain => *attempt ^= CERTAIN_LOSS,
            },
            Body::AppendReply {
                beat,
                answer: AppendResult::Conflict(_),
            } => *beat = FROM_A_COPY,
            _ => {}
        }
    }
}

/// Hashes a list of node IDs. Nodes of different releases compare the result, so it must not
/// change.
pub(crate) fn hash_of(ids: impl Iterator<Item = NodeId>) -> u64 {
    ids.fold(u64::MAX, |hash, NodeId(id)| {
        let hash = (hash ^ id).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (hash ^ (hash >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
    })
}

pub(crate) fn members_hash(members: &Members) -> u32 {
    (hash_of(members.ids()) >> 32) as u32
}

/// The attempt ID of a candidate with an empty log.
pub(crate) fn attempt_with_members(random: u64, members: &Members) -> u64 {
    u64::from(members_hash(members)) << 32 | u64::from(random as u32)
}

/// The attempt ID of a candidate whose log ends at `last`. It has the inverted distance of the
/// common index from that end. A candidate without marks sends random bits instead, which almost
/// never amount to a distance that is shorter than its log.
pub(crate) fn attempt_with_common_index(random: u64, last: u64, common_index: u64) -> u64 {
    let distance = u32::try_from(last.saturating_sub(common_index)).unwrap_or(u32::MAX);
    u64::from(!distance) << 32 | u64::from(random as u32)
}

impl Versions {
    /// The state version is in the lowest byte, and above it the number of service versions after
    /// the first.
    fn pack(self) -> u64 {
        let flag = if self.service > 1 { CAN_UPGRADE } else { 0 };
        flag | u64::from(self.service - 1) << 8 | u64::from(self.state.0)
    }

    fn unpack(value: u64) -> Versions {
        let later = (value & CAN_UPGRADE != 0).then_some((value >> 8) as u16);
        Versions {
            state: StateVersion(value as u8),
            service: later.unwrap_or(0).saturating_add(1),
        }
    }
}

impl UsableSpace {
    /// Each size takes half of the number, in KiB.
    fn pack(self) -> u64 {
        let [left, ceiling] = [self.left, self.ceiling].map(|it| (it >> 10).min(u32::MAX.into()));
        ceiling << 32 | left
    }

    fn unpack(value: u64) -> UsableSpace {
        let [left, ceiling] = [u64::from(value as u32), value >> 32].map(|it| it << 10);
        UsableSpace { left, ceiling }
    }

    /// The message that reports this space.
    pub fn into_body(self) -> Body {
        ExtensionMessage::SpaceReport(self).encode()
    }
}

/// Information about the leader's lease, packed into the unused high bits of a [`HeartbeatRound`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseTerms {
    /// How long a follower must not vote or campaign after this heartbeat. Zero without a lease.
    pub(crate) promise: Duration,
    /// Set in a reply if, after a restart, the follower could vote before `promise` has elapsed.
    /// The leader then does not count the follower towards its lease.
    pub(crate) ends_with_restart: bool,
}

impl HeartbeatRound {
    /// The number of low bits in `round` that hold the round counter. The remaining bits hold
    /// `LeaseTerms::promise`, in microseconds.
    const COUNTER_BITS: u32 = 40;
    /// The number of low bits in `sent` that hold the time. The remaining bit holds the flag
    /// `LeaseTerms::ends_with_restart`.
    const TIME_BITS: u32 = 63;

    /// When the leader sent the heartbeat.
    #[doc(hidden)]
    pub fn sent_at(self) -> Time {
        Time::from_nanos(self.sent.as_nanos() % (1 << Self::TIME_BITS))
    }

    pub(crate) fn lease(self) -> LeaseTerms {
        LeaseTerms {
            promise: Duration::from_micros(self.round >> Self::COUNTER_BITS),
            ends_with_restart: self.sent != self.sent_at(),
        }
    }

    pub(crate) fn with_lease(self, lease: LeaseTerms) -> HeartbeatRound {
        let counter = self.round % (1 << Self::COUNTER_BITS);
        let mark = u64::from(lease.ends_with_restart) << Self::TIME_BITS;
        HeartbeatRound {
            round: ((lease.promise.as_micros() as u64) << Self::COUNTER_BITS) | counter,
            sent: Time::from_nanos(self.sent_at().as_nanos() | mark),
        }
    }
}
