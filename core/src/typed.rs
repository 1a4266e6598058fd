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
//! new variant must have no effect until all nodes know it; the manual shows how.
//!
//! Avoid two kinds of types in commands and queries of untrusted clients, because decoding them can
//! end the process. A recursive type uses the stack for each level. Some collections, but not those
//! of std, reserve memory for any length that the bytes announce.
//!
//! # Changed types
//!
//! **Do not change the fields of a command, or the order of its variants**: the log contains
//! commands with the former ones. Test that fixed bytes decode to the expected values, as the manual
//! and the example `kv_udp` of `biglock-udp` do.
//!
//! As a second line of defence, a node with a [`DiskStorage`](crate::DiskStorage) notes which
//! commands it has decoded, and stops if one of them fails after a restart. Bytes from a wrong
//! client never stop it. This covers [`Typed`], and a state machine that calls [`apply`]. It misses
//! bytes that still decode. In these cases, the node may only skip the command and warn:
//!
//! - A variant is unknown, or your own `Deserialize` or a `try_from` refuses the value.
//! - This node has not run the command, or only under Biglock 0.3.4 or earlier.
//! - The storage is your own, unless it has an identity and `WithSnapshotFiles`.
//! - The command has become shorter, and now ends with a small number. `#[serde(other)]` reads that
//!   number, or a `Deserialize` that maps many numbers to one value.
//! - The command has become shorter, and cannot be encoded, like a variant with `skip_serializing`.
//! - A power failure or a failing disk has cost the latest notes, which are not synced.
//! - Only some values fail, as after a change from bytes to text, and the process was killed.
//! - The log has more than 128 skipped commands, and the state is on disk or only some values fail.
//!
//! Going back to an earlier version can stop a node in two cases. Delete `commands.biglock` in its
//! folder then, and the node skips the commands of the later version:
//!
//! - The later version had changed a type without being stopped, and has run new commands.
//! - The earlier version takes a later variant with fields for its `#[serde(other)]`, and the
//!   command continues after that variant, with another field or an element of a list.
//!
//! The node writes its notes rarely for a state in memory, and after each batch for one on disk. For
//! them, it calls the `Serialize` of each command. If a noted command has bytes left over, the node
//! decodes and encodes it again with higher numbers at its end, and runs none of these values. So
//! `Serialize` and `Deserialize` should not panic.

mod catch_all;
mod encoding;
mod handle;
mod shape;
mod state;

pub use encoding::{Command, TypedError, apply, decode_command, decode_reply, encode};
pub use handle::{TypedNode, TypedProposal};
pub use state::{Queryable, State, Typed, decode_answer, encode_query};
