//! Raft as the paper and the dissertation describe it. The [page of this package](crate) lists the
//! files. This code also contains some of Biglock's own optimisations:
//!
//! - A candidate may send its vote requests while it is still writing its own vote.
//! - A leader batches small messages when it expects the follower's reply soon.
//! - Election timeouts get wider and longer after failed elections (`reset_deadline`).
//! - A pre-vote that the failure detector started early cannot be won until the leader has had time
//!   to object (`held_until`).
//! - A node that has just voted refuses other pre-votes, which protects the likely winner
//!   (`awaits_winner`).
//!
//! A call of `events::…` leads to the extensions, and a first reading can skip it. If it returns
//! a value, its comment names the usual one.

pub(crate) mod durability;
pub(crate) mod election;
pub(crate) mod log;
pub(crate) mod membership;
pub(crate) mod replication;
pub(crate) mod role;
pub(crate) mod snapshot;
pub(crate) mod state;

/// What clients need beyond proposals (section 8; dissertation, chapter 6).
pub(crate) mod client {
    pub(crate) mod read;
    pub(crate) mod session;
}
