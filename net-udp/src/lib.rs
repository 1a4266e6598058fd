//! A UDP transport for Biglock, and a client that runs each command exactly once.
//!
//! | to | use |
//! |---|---|
//! | connect the nodes | [`UdpTransport`], [`UdpConfig`] |
//! | send commands and reads | [`TypedClient`], [`KvClient`], [`Client`] for bytes |
//! | do that in async code | [`ClientPool`] |
//! | take a backup | [`Client::backup`] |
//! | inspect a node | [`query_status`], [`query_details`]; [`find_node`] by a host name |
//! | authenticate datagrams | [`Keys`] |
//! | read the wire format | [`codec`] |
//!
//! ```no_run
//! use std::collections::BTreeMap;
//! use biglock::kv::KvStore;
//! use biglock::{Config, DiskStorage, Node, NodeId};
//! use biglock_udp::{ClientConfig, KvClient, UdpConfig, UdpTransport, kv_reader};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // A node:
//! let mut config = UdpConfig::new(NodeId(1), 7, "10.0.0.1:4000".parse()?);
//! config.peers = BTreeMap::from([
//!     (NodeId(2), "10.0.0.2:4000".parse()?),
//!     (NodeId(3), "10.0.0.3:4000".parse()?),
//! ]);
//! let store = KvStore::new();
//! let transport = UdpTransport::bind(config)?.with_reader(kv_reader(store.clone()));
//! let storage = DiskStorage::open("data/1", 1)?;
//! let node = Node::start(Config::new(1, [1, 2, 3]), storage, transport, store)?;
//! println!("{}", node.status());
//!
//! // A client, on another machine:
//! let servers = [(NodeId(1), "10.0.0.1:4000".parse()?), (NodeId(2), "10.0.0.2:4000".parse()?)];
//! let mut client = KvClient::connect(ClientConfig::new(7, servers))?;
//! client.append("log", "one line\n")?; // exactly once
//! println!("{:?}", client.get("log")?); // linearizable
//! # Ok(())
//! # }
//! ```
//!
//! A complete program with its own state machine: `examples/kv_udp.rs`.
//!
//! # Threads
//! Unless it listens on loopback, a transport also opens a [TCP port](UdpConfig::probe_port) that
//! carries no data, with a thread that closes each connection. It has one UDP socket and three
//! further threads, which receive, send long messages and [check the leader's
//! process](UdpConfig::check_processes). A lookup of a host name or of the key file has a thread
//! while it runs, and so has a backup. They share their state under one lock, with the same
//! [rules](biglock::locking) as those of a node.
//!
//! A shutdown waits for the receiver, the sender, the checks and a backup, but for no answer to a
//! check. A lookup holds neither the socket nor the node. Without `check_processes` there is no TCP
//! port, and no thread for it or for the checks.
//!
//! # Guarantees and limits
//! UDP may lose, delay, duplicate and reorder datagrams. Raft tolerates that, so a message that
//! fits into 1,200 bytes is sent once, and messages that leave together for the same node share a
//! datagram. A longer message, with a command of up to 16 MiB, is sent in fragments of at most
//! [`UdpConfig::max_datagram`] bytes, or in longer ones over loopback. The receiver acknowledges
//! them, and the sender retransmits lost ones until the receiver has been silent for two seconds,
//! or for four round trips if they take longer. On a distant path, entries do not wait for the
//! acks of earlier ones. The sender then retransmits only the newest, and Raft repeats the others.
//!
//! The transport validates every datagram before the node processes it. It drops a datagram of
//! another format version, of another cluster or for another node, and [counts](Counters) it by
//! reason. A malformed datagram cannot make a node panic, and the memory that it can make a node
//! allocate is proportional to its length.
//!
//! A message need not come from a member: "servers process incoming RPC requests without consulting
//! their current configurations" (section 6). The address of a peer is the one in the log, or else
//! the configured one, or else the source address of its latest message. If the first two differ,
//! or a host name has several IP addresses, the node uses the one from which the peer sends, and
//! tries them in turn while the peer is silent.
//!
//! # Authentication
//! With [`Keys`] in [`UdpConfig::keys`] and [`ClientConfig::keys`], every datagram carries a keyed
//! hash. One that was forged, altered or replayed changes nothing and is counted. All processes
//! with a key are equal: each may send as any node and as a client. **Nothing is encrypted.**
//!
//! **Without keys, there is no authentication.** The sender's id in a datagram is trusted. Its
//! source address is not compared with the peer's address, because a source address is as easy to
//! forge as an id, and changes with NAT and with several network interfaces. An attacker who can
//! send a datagram to a node can change the replicated state. Run such a cluster only in a trusted
//! network. Corruption is detected only by the checksums of UDP and of the link.
//!
//! # Clients
//! A [`Client`] times its repetitions by the measured round trip. If it misses the leader, it waits
//! at the other nodes, which name the next one as soon as they know it. It learns the members while
//! it is in use, so one [address](ClientConfig::addresses) of the cluster is enough.
//!
//! A [`Client`] has one request at a time, and repeats it until there is an answer. A node drops a
//! repetition while it still processes the request. Afterwards, the client's session shows that the
//! command has already run. An answer refers to one copy of a request and not to the other copies,
//! so every conclusion of the client is valid regardless of what happened to those. If there is
//! *no* answer, the error shows whether the command may have run: [`ClientError::may_have_run`]. On
//! the node's side, no thread waits for a result: the receiver proposes the command, and the thread
//! that obtains the reply sends it.

#![forbid(unsafe_code)]
#![warn(missing_debug_implementations)]

mod authentication;
mod client;
pub mod codec;
mod compat;
mod fragment;
mod joined;
mod last_error;
mod link;
mod locked_state;
mod peers;
mod random;
mod round_trip;
mod server;
mod small_file;
mod socket;
mod transport;

pub use authentication::{KeyError, Keys};
pub use client::status_query::{
    QueryError, query_details, query_details_with_keys, query_status, query_status_with_keys,
};
pub use client::{
    Client, ClientConfig, ClientError, ClientPool, KvClient, LastResponse, PoolCall, RemoteBackup,
    Swapped, TypedClient, TypedClientError, find_node, kv_reader, typed_reader,
};
pub use codec::{Counters, Details, Report};
pub use peers::{InvalidAddress, NodeAddress};
pub use transport::{UdpConfig, UdpTransport};

#[doc(hidden)]
pub use compat::names::root::*;

/// Compiles and runs the code of the manual.
#[cfg(doctest)]
mod manual {
    #[doc = include_str!("../../docs/guide.md")]
    struct Guide;
    #[doc = include_str!("../../docs/leadership.md")]
    struct Leadership;
    #[doc = include_str!("../../docs/state-machines.md")]
    struct StateMachines;
    #[doc = include_str!("../../docs/storage-and-transport.md")]
    struct StorageAndTransport;
}

/// For the models of `cargo verify`, for tests, and for the program.
#[doc(hidden)]
pub mod internals {
    pub use crate::authentication::tickets::{Admission, Header, Kind, Ticket, Tickets};
    pub use crate::client::ManualPool;
    pub use crate::client::system::{ClientSystem, RECEIVE_BUFFER as CLIENT_RECEIVE_BUFFER};
    pub use crate::fragment::{FragmentSender, Packet};
    pub use crate::joined::Joined;
    pub use crate::link::probe::{Finding, OpenProbe, Probe, Question};
    pub use crate::link::system::System;
    pub use crate::locked_state::{TransportState, WaiterKind};
    pub use crate::peers::HostLookups;
    pub use crate::small_file::read_small_file;
    pub use crate::socket::batch::Batch;
    pub use crate::socket::{ClientDatagrams, Datagrams, Received, ReceivedBatch};
    pub use crate::transport::{Lookup, ProcessChecks, Receiver, Sender};
}
