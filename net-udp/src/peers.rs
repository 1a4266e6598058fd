//! Finds the IP address at which a node can be reached.
//!
//! Nodes, clients and the binary share four modules: `address` parses addresses, `this_machine`
//! knows the local ones, `resolver` looks up host names, and `route` chooses among a node's IP
//! addresses. Only nodes use the others: `addresses` is the table of peers, `contact` tracks
//! unresponsive peers, and `missing`, `moved`, `unheard` and `symptom` decide when to warn about a
//! misconfiguration.

mod address;
mod addresses;
mod contact;
mod missing;
mod moved;
mod resolver;
mod route;
mod symptom;
pub mod this_machine;
mod unheard;

pub(crate) use address::canonical;
pub use address::{InvalidAddress, NodeAddress};
pub(crate) use addresses::Addresses;
pub(crate) use contact::{Contacts, Sending};
pub(crate) use missing::MissingAddresses;
pub(crate) use moved::{MovedMembers, PossibleMove, is_answer};
pub use resolver::HostLookups;
pub(crate) use resolver::Resolver;
pub(crate) use route::{Hosts, Route, usable};
pub(crate) use symptom::{Symptom, TIMEOUTS_UNTIL_WARNING};
pub(crate) use this_machine::is_on_interface;
pub(crate) use unheard::UnheardReplies;
