//! How a process reaches a node. Nodes, clients and the program share it: `address` parses an
//! address, `resolver` looks up a host name, and `route` stores the result and chooses among
//! the IP addresses of a node. `addresses`, `contact`, `missing` and `symptom` add what only a node
//! needs.

mod address;
mod addresses;
mod contact;
mod missing;
mod resolver;
mod route;
mod symptom;

pub(crate) use address::canonical;
pub use address::{InvalidAddress, NodeAddress};
pub(crate) use addresses::Addresses;
pub(crate) use contact::{Contacts, Sending};
pub(crate) use missing::MissingAddresses;
pub use resolver::HostLookups;
pub(crate) use resolver::Resolver;
pub(crate) use route::{Hosts, Route, usable};
pub(crate) use symptom::{Symptom, TIMEOUTS_UNTIL_WARNING};
