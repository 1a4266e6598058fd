//! How messages leave a node and arrive at it: the trait [`Transport`], and a network between the
//! nodes of one process.

mod local;
mod terms;

pub use crate::node::transport::{Inbox, Transport, TransportError};
pub use local::{LocalNetwork, LocalTransport};
#[doc(hidden)]
pub use terms::{check_next_term, term_is_possible};
