//! The transfer of messages that are longer than a datagram, as plain values without sockets,
//! threads and clocks. Nodes and clients use the same ones.
//!
//! A [`FragmentSender`] sends to one receiver, one message at a time. [`Reassembler`] puts the pieces together.
//!
//! - **Loss.** The receiver confirms each piece. The sender repeats what is missing when later
//!   pieces have arrived, or after a time-out.
//! - **Speed.** [`Path`] adapts the number of bytes on their way to what arrives, and to the delay,
//!   so that pieces neither overflow the buffer of a receiver nor make a long queue in the network.
//! - **Datagrams.** Greetings show that the receiver knows transfers, and which length of datagrams
//!   arrives. If longer ones cease to arrive, the sender returns to the length that every network
//!   carries.
//! - **Memory.** A receiver stores what has arrived, and reserves nothing for what is announced.
//!   The sum is limited.

mod arrivals;
mod lane;
mod path;

pub(crate) use arrivals::{Reassembler, Source};
pub(crate) use lane::{FragmentSender, Packet};
pub(crate) use path::LOOPBACK_DATAGRAM;

#[cfg(test)]
mod tests;
