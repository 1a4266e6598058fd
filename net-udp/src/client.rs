//! A client of a cluster over UDP. It tolerates lost and duplicated datagrams, and changes of the
//! leader. A *call* is one request with its repetitions. A method of [`Client`] may make several,
//! for example to open a session before a command.
//!
//! | layer | files |
//! |---|---|
//! | the methods for users | `handle` with the session, `changes`, `backup`, `kv`, `typed`, `pool` |
//! | input and output | `requester` with the loop, `socket`, `unread`, `host_names`, `system` |
//! | plain values for one call | `call`, which holds `search`, `records` and `answers` |
//! | plain values for all calls | `state`: `servers`, `binding`, `timers`, `upload`, `outbox` |

mod absence;
mod answers;
mod backup;
mod binding;
mod call;
mod changes;
mod config;
mod error;
mod handle;
mod host_names;
mod kv;
mod outbox;
mod pool;
mod records;
mod requester;
mod search;
mod servers;
pub(crate) mod socket;
mod state;
pub(crate) mod status_query;
pub(crate) mod system;
mod timers;
mod typed;
mod unread;
mod upload;

pub use backup::RemoteBackup;
pub use config::ClientConfig;
pub use error::{ClientError, LastResponse};
pub use handle::Client;
pub use kv::{KvClient, Swapped, kv_reader};
pub use pool::{ClientPool, PoolCall};
pub use status_query::{QueryError, find_node};
pub use typed::{TypedClient, TypedClientError, typed_reader};
