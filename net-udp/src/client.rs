//! A client of a cluster over UDP. It tolerates lost and duplicated datagrams, and changes of the
//! leader. A *call* is one request with its repetitions. A method of [`Client`] may make several,
//! for example to open a session before a command.
//!
//! | layer | files |
//! |---|---|
//! | methods for users | `handle` with the session, `changes`, `backup`, `kv`, `typed`, `pool` |
//! | input and output | `requester` with the loop, `socket`, `unread`, `host_names`, `system` |
//! | plain values for one call | `call`, which holds `search`, `records` and `answers` |
//! | plain values for all calls | `state`: `servers`, `binding`, `timers`, `upload`, `outbox` |
//!
//! # One call across a change of the leader
//! Node 1 has answered the previous call, and its process has ended since.
//!
//! 1. [`Client::call`] numbers the command in its session. The `Requester` builds a `Call`, and
//!    runs it in the loop `Io::run`.
//! 2. The `Search` of the call begins at node 1. `Call::advance` puts a copy of the request into
//!    the `Outbox`, and the loop sends it.
//! 3. The system reports the closed port (`Call::on_closed_port`). If the machine is off, the time
//!    that `Timers` allows passes instead (`Call::on_late_reply`). In both cases the search sends a
//!    [query](crate::codec::leader_query) to nodes 2 and 3.
//! 4. Both still name node 1. `Call::on_reply` checks with the `Binding` that they belong to the
//!    client's cluster, and stores their refusals in `Records`. The nodes keep the query.
//! 5. Node 2 is elected, and answers the query again with its own name. The search sends the
//!    request there. If node 1 had replicated the first copy, the session returns the stored reply.
//! 6. The reply of node 2 is final. `Call::finish` returns it, and the next call begins at node 2.
//!
//! If the deadline comes first, `Records::explain_timeout` gives the reason for the error. After
//! step 4, the reason is that a node names a leader which does not respond.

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
pub use pool::{ClientPool, ManualPool, PoolCall};
pub use status_query::{QueryError, find_node};
pub use typed::{TypedClient, TypedClientError, typed_reader};
