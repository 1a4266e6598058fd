//! The transport: how messages leave a node and arrive at it.

mod error;
mod inbox;
mod local;
mod terms;
mod traits;

pub use error::TransportError;
pub use inbox::{Inbox, Receive};
pub use local::{LocalNetwork, LocalTransport};
pub use terms::{check_next_term, term_is_possible};
pub use traits::Transport;
