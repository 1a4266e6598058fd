//! The transfer of messages that are longer than a datagram, as plain values without sockets,
//! threads and clocks. Nodes and clients use the same ones.
//!
//! | file | job |
//! |---|---|
//! | `sender` | makes the handshake, finds the length of datagrams, completes the newest message |
//! | `retransmission` | sends a fragment again if later ones have arrived, or after a timeout |
//! | `congestion` | adapts the bytes in flight to delay and loss, so that queues stay short |
//! | `pipeline` | tracks the earlier transfers, if a later one has begun before their acks |
//! | `backoff` | suspends the offload or the pipeline after a loss |
//! | `reassembly` | stores what has arrived, within a limit of memory, and acknowledges it |

mod backoff;
mod congestion;
mod pipeline;
mod reassembly;
mod retransmission;
mod sender;
#[cfg(test)]
mod tests;

pub(crate) use reassembly::{Incomplete, Reassembler, Source};
pub(crate) use sender::SenderFactory;
pub use sender::{FragmentSender, Packet};
