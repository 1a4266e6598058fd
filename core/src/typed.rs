//! Commands, queries and states as serde types instead of bytes.
//!
//! ```
//! use biglock::typed::{Command, State, Typed, TypedNode};
//! use biglock::{Applied, Config, LocalNetwork, MemoryStorage};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize)]
//! struct Add(u64);
//!
//! impl Command for Add {
//!     type Reply = Option<u64>;
//! }
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Sum(u64);
//!
//! impl State for Sum {
//!     type Command = Add;
//!
//!     fn apply(&mut self, _: Applied, Add(number): Add) -> Option<u64> {
//!         self.0 = self.0.checked_add(number)?;
//!         Some(self.0)
//!     }
//! }
//!
//! let sum = Typed::new(Sum::default());
//! let (config, transport) = (Config::new(1, [1]), LocalNetwork::new().transport(1));
//! let node = TypedNode::start(config, MemoryStorage::new(), transport, sum)?;
//! # node.node().wait_for_leader(std::time::Duration::from_secs(10))?;
//! assert_eq!(node.propose(&Add(2))?.wait()?, Some(2));
//! assert_eq!(node.read(|sum| sum.0)?, 2);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | to | use |
//! |---|---|
//! | replicate a serde value | [`State`], [`Typed`] |
//! | propose and read on a node | [`TypedNode`] |
//! | answer the queries of clients | [`Queryable`]; `TypedClient` of `biglock-udp` |
//! | write a client for your own transport | [`encode`], [`decode_reply`], [`encode_query`], [`decode_answer`] |
//! | use typed commands in a [`StateMachine`](crate::StateMachine) of your own | [`apply`], [`Node::propose_typed`](crate::Node::propose_typed) |
//!
//! # The encoding
//!
//! The bytes are those of [`codec`](crate::codec), and contain no names. So it cannot decode a type
//! with `#[serde(flatten)]`, `untagged`, `tag` or `skip_serializing_if`, nor a `serde_json::Value`.
//! [`encode`] refuses a command that it cannot decode again.
//!
//! A node skips bytes that are no command: the state stays as it is, the node logs a warning, and
//! the caller gets [`TypedError::Undecodable`]. All nodes with the same command type skip the same
//! entries. **A node also skips a variant that only a later version of your program knows**, so a
//! new variant must have no effect until all nodes know it; the manual shows how. Decoding a
//! recursive type uses the stack for each level, so avoid one in commands of untrusted clients.
//!
//! **Do not change the fields of a command**: the log contains commands with the former ones. A
//! node with a [`DiskStorage`](crate::DiskStorage) stops if it cannot decode a command that it ran
//! before its restart; the manual has the limits of that check. For it, the node also calls the
//! `Serialize` of each command. If a command has bytes left over, the node decodes and encodes it
//! again with very high numbers at its end, and runs none of these values. So `Serialize` and
//! `Deserialize` should not panic.

mod catch_all;
mod encoding;
mod handle;
mod shape;
mod state;

pub use encoding::{Command, TypedError, apply, decode_command, decode_reply, encode};
pub use handle::{TypedNode, TypedProposal};
pub use state::{Queryable, State, Typed, decode_answer, encode_query};
