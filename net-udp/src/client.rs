//! A client of a cluster over UDP. It tolerates lost and duplicated datagrams, and changes of the
//! leader. `calls` has its methods and its session, `retry` sends a request, `search` finds a
//! node that answers it, `servers` knows where the nodes are, `binding` keeps the client with one
//! cluster, `answers` chooses among long answers, `timers` says when a reply is late, and
//! `progress` explains a timeout.

mod absence;
mod answers;
mod backup;
mod binding;
mod calls;
mod changes;
mod config;
mod error;
mod fragments;
mod kv;
mod pool;
mod progress;
mod retry;
mod search;
mod servers;
pub(crate) mod socket;
pub(crate) mod status_query;
pub(crate) mod system;
mod timers;
mod typed;
mod unread;

pub use backup::RemoteBackup;
pub use calls::Client;
pub use config::ClientConfig;
pub use error::{ClientError, LastResponse};
pub use kv::{KvClient, Swapped, kv_reader};
pub use pool::{ClientPool, PoolCall};
pub use status_query::{QueryError, find_node};
pub use typed::{TypedClient, TypedClientError, typed_reader};
