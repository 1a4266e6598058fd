//! Message delivery between nodes: the [`Transport`] trait, and an in-process network.

mod local;
mod terms;

pub use crate::node::transport::{Inbox, Transport, TransportError};
pub use local::{LocalNetwork, LocalTransport};
#[doc(hidden)]
pub use terms::{check_next_term, term_is_possible};
