//! The identity of a cluster and of the data folder of each member.
//!
//! A node that lost its data folder has forgotten its votes and the entries that it acknowledged. A
//! node with the folder of another cluster has those of another log. Neither may count as the
//! member whose number it has. The number and the address do not reveal them, so this is done:
//!
//! - Each data folder has a random number, the [`StorageId`](types::StorageId).
//! - The [`Registry`](types::Registry) is replicated like the members: it has the folder of each
//!   member.
//! - Requests of candidates and leaders have an [`ExpectedIdentity`](types::ExpectedIdentity): the
//!   cluster and the folder for which they are meant. **A node with another folder does not answer
//!   them.** So no vote and no acknowledgement of another folder exists.
//! - [Replies](admission) name the cluster, because they may go to a wrong address.
//! - A folder belongs to its cluster for good, from the first registry that it knows as committed.
//! - A node that knows a committed registry refuses requests without an address. The registry is in
//!   the log of every later leader (5.4), so such a request comes from another cluster.
//!
//! This holds from the moment when all members have the registry in their log, some milliseconds
//! after the first election. Before that, a member without the registry may still count a vote of
//! an empty folder. A later voter is registered before it votes, see
//! [`is_registered`](crate::Raft::is_registered).
//!
//! A refused request is answered with an [`Introduction`](types::Introduction), so that both nodes
//! can name the reason. Introductions change nothing but the status, so a forged one can stop no
//! node.

mod admission;
mod mismatch;
mod registration;
mod registry;
pub(super) mod state;
pub(super) mod types;
