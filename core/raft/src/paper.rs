//! Raft as the paper and the dissertation describe it. The [crate documentation](crate) lists the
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
//! Calls to `events::…` are hooks for the extensions, and can be skipped on a first reading. If a
//! hook returns a value, its documentation says what that value normally is. A few public
//! functions, such as `receive`, are in `extensions/entry_points.rs`, and call this code.

pub(crate) mod durability;
pub(crate) mod election;
pub(crate) mod log;
pub(crate) mod membership;
pub(crate) mod replication;
pub(crate) mod role;
pub(crate) mod snapshot;
pub(crate) mod state;

/// Client interaction: linearizable reads and sessions (section 8; dissertation, chapter 6).
pub(crate) mod client {
    pub(crate) mod read;
    pub(crate) mod session;
}
