//! Raft as the paper and the dissertation describe it. The [page of this package](crate) lists the
//! files. Two optimisations of Biglock are part of these rules: vote requests may leave during the
//! candidate's write, and short messages wait for a near reply.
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
