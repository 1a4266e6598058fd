//! Protects datagrams against forgery and replay. Each datagram carries a keyed hash (MAC), a
//! sequence number, and a short-lived *ticket* that its receiver has issued. The documentation of
//! [`codec`](crate::codec) has the format, and explains how tickets prevent replays.
//!
//! To send, call [`Tickets::outgoing`] and then [`seal`]. To receive, call [`check`],
//! [`Tickets::incoming`] and then [`open`](tickets::Admission::open). The steps are separate so
//! that only the `Tickets` calls need the transport's lock, and hashing happens outside it.
//!
//! A node warns once about each sender with a wrong or missing key, and forgets the sender after
//! ten minutes without such a datagram. It tracks all members and up to 256 other addresses.

mod envelope;
mod key_mistakes;
mod keys;
#[cfg(test)]
mod tests;
pub(crate) mod tickets;

#[cfg(test)]
pub(crate) use envelope::OVERHEAD;
pub(crate) use envelope::{Refused, check, is_max_datagram, is_sealed, room, seal};
pub use keys::{KeyError, Keys};
pub(crate) use tickets::{RENEW, Tickets};
