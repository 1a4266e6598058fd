//! Authenticated datagrams: each carries a keyed hash, and is accepted once. The page of
//! [`codec`](crate::codec) has the format, and explains the tickets that prevent replays.
//!
//! A socket sends with [`Tickets::outgoing`] and [`seal`]. It receives with [`check`],
//! [`Tickets::incoming`] and [`open`](tickets::Admission::open). The steps are separate so that a
//! transport hashes without its lock.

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
