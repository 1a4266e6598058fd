//! Where the other nodes are: the form of an address, and the choice among the addresses of a node.

mod address;
mod addresses;
mod contact;

pub use address::{InvalidAddress, NodeAddress};
pub(crate) use addresses::Addresses;
pub(crate) use contact::{Contacts, Sending};
