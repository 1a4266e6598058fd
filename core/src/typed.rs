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
//! Values are encoded with [`codec`](crate::codec), which is not self-describing. It therefore
//! cannot decode a `serde_json::Value`, or types that use `#[serde(flatten)]`, `untagged`, `tag` or
//! `skip_serializing_if`, or only one of `skip_serializing` and `skip_deserializing`. [`encode`]
//! rejects a command that it cannot decode again. It checks that one value, not the whole type, so
//! a `skip_serializing_if` field passes until a command actually skips it.
//!
//! **Only the last variants of an enum may have `#[serde(skip)]` or `skip_deserializing`.** serde
//! counts a skipped variant when it encodes but not when it decodes, so each later variant would
//! decode as its successor. [`encode`] rejects such a command, and such a state stops the node at
//! its next snapshot. **Read "Repair a skipped variant" in `docs/state-machines.md` before you edit
//! such an enum.** The repair depends on its history, and a wrong edit silently changes stored
//! values.
//!
//! The check does not cover replies, queries and answers, or stored data that a node replays or
//! restores. It can also miss an enum that has separate names for serializing and deserializing,
//! shares its name with another enum in the value, or is normalised while it is decoded.
//!
//! A node skips an entry that does not decode as a command: the state stays as it is, the node logs
//! a warning, and the caller gets [`TypedError::Undecodable`]. All nodes with the same command type
//! skip the same entries. **A node also skips a variant that only a later version of your program
//! knows**, so a new variant must have no effect until all nodes know it; the manual shows how.
//!
//! If clients are untrusted, avoid three kinds of types in commands and queries, because decoding
//! them can abort or hang the process. A recursive type can overflow the stack. Some collections
//! outside std preallocate memory for whatever length the input claims. A collection whose elements
//! encode to no bytes, such as `Vec<()>`, loops for as many elements as the input claims. Trusted
//! callers must [limit their nesting](Command) too.
//!
//! # Changed types
//!
//! **Do not change the fields of a command, or the order of its variants**: the log still contains
//! commands in the old encoding. Test that fixed bytes decode to the expected values, as the manual
//! and the example `kv_udp` of `biglock-udp` do.
//!
//! As a second line of defence, a node with [`DiskStorage`](crate::DiskStorage) records which log
//! entries it has decoded in the file `commands.biglock`. If one of them no longer decodes after a
//! restart, the type must have changed, and the node stops. Invalid bytes from a client never
//! decoded in the first place, so they never stop the node. This protects [`Typed`] and any state
//! machine that calls [`apply`].
//!
//! The check cannot detect a change after which the old bytes still decode. In the following cases,
//! the node may also just skip the command and log a warning:
//!
//! - A variant is unknown, or your own `Deserialize` or a `try_from` refuses the value.
//! - This node has never applied the command, or only under Biglock 0.3.4 or earlier.
//! - You use a custom storage, unless it has an identity and is wrapped in `WithSnapshotFiles`.
//! - The new type reads fewer bytes, and the last thing it reads is a small integer that goes to
//!   `#[serde(other)]`, or to a `Deserialize` that maps many integers to one value.
//! - The new type reads fewer bytes, and the decoded command cannot be encoded again, for example
//!   because its variant has `skip_serializing`.
//! - The latest records were lost to a power failure or disk fault, since the file is not fsynced.
//! - Only some values fail to decode, as after a change from bytes to text, and the process was
//!   killed.
//! - The log has more than 128 skipped commands, and either the state is on disk or only some
//!   values fail to decode.
//!
//! Rolling your program back to an older version can stop a node in the two cases below. To
//! recover, keep a copy of the data directory, and delete `commands.biglock` from the original. The
//! node then skips the newer version's commands, so their effects are lost.
//!
//! - The newer version changed a type without triggering the check, and has applied new commands.
//! - The newer version added a variant with fields, the older version decodes it as
//!   `#[serde(other)]`, and another field or list element follows that variant in the command.
//!
//! The file is written rarely for an in-memory state machine, and after every batch for an on-disk
//! one. To maintain it, the node serializes every command. If a recorded command decodes with bytes
//! left over, the node also decodes and encodes copies that end in larger integers, to detect
//! `#[serde(other)]`. These copies are never applied, but `Serialize` and `Deserialize` should not
//! panic on them.

mod catch_all;
mod encoding;
mod handle;
mod shape;
mod shift;
mod state;
mod walk;

pub use encoding::{Command, TypedError, apply, decode_command, decode_reply, encode};
pub use handle::{TypedNode, TypedProposal};
pub use state::{Queryable, State, Typed, decode_answer, encode_query};
