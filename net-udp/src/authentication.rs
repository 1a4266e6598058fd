//! Encrypts datagrams, and protects them against forgery and replay. Each datagram carries an
//! authentication tag, a sequence number, and a short-lived *ticket* that its receiver has issued.
//! `docs/formats.md` specifies the envelope, and explains why no nonce repeats.
//!
//! To send, call [`Tickets::outgoing`] and then [`seal`]. To receive, call [`open`],
//! [`Tickets::admit`] and then [`finish`](envelope::Opened::finish). The steps are separate so that
//! only the `Tickets` calls need the transport's lock, and the cipher runs outside it.
//!
//! A node warns once about each sender that has a wrong key, has none, or does not encrypt. It
//! forgets the sender after ten minutes without such a datagram, and tracks all members and up to
//! 256 other addresses.

mod cipher;
mod envelope;
mod key_mistakes;
mod key_paths;
mod keys;
mod new_key;
mod replay_window;
#[cfg(test)]
mod tests;
pub(crate) mod tickets;

#[cfg(test)]
pub(crate) use envelope::OVERHEAD;
pub(crate) use envelope::{
    PAYLOAD_START, Refused, capacity, is_max_datagram, is_sealed, open, seal, seal_in_place,
};
pub use key_paths::may_be_key;
pub(crate) use keys::KeyRing;
pub use keys::{Fingerprint, KeyError, Keys};
pub(crate) use tickets::{RENEW, Tickets};

/// Part of the error for a node or client without keys.
pub(crate) const HOW_TO_GET_KEYS: &str = "to `Keys::read(FILE)`, with a file from `Keys::create` \
    or `biglock keygen FILE`, or to `Keys::generate()` if all nodes and clients are in one process";
