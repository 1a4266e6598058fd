//! Clusters whose members run different releases. Operators upgrade a cluster node by node, so a
//! leader uses a feature only after it knows that every member has it.
//!
//! Release 0.1.0 cannot decode a message of a new kind. So a leader asks with a read index request
//! whose number no read has: a [`Question`](state::Question). A node that does not know the
//! question answers as to every read index request of a leader, with `None`.
//!
//! | feature | in force when | file |
//! |---|---|---|
//! | later rules of the state | the entry with their version is applied | `negotiation.rs` |
//! | long messages | the same | `long_messages.rs` |
//! | the registry | all members have told their folders | `negotiation.rs` |
//! | addressed replies | per member, unless a probe shows release 0.1.0 | `release_probe.rs` |

mod long_messages;
mod negotiation;
mod release_probe;
pub(super) mod state;
pub(super) mod state_version;
