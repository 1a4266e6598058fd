//! Sends messages that do not fit into one datagram: fragmentation, selective acks, retransmission
//! and congestion control. Nodes and clients share this code. It is sans-I/O: the caller passes in
//! datagrams and the current time, and gets back the datagrams to send.
//!
//! The unit of work is a *transfer*: one byte string, split into fragments of one datagram each.
//! Between nodes, that byte string holds one or more Raft messages. Names in the code call a
//! message *long* if it needs a transfer.
//!
//! # A large AppendEntries, from the queue to its ack
//!
//! 1. **Queue.** After releasing its lock, the leader calls `Transport::send`, which leads to
//!    `Link::send_to_node` (`link.rs`). A message that fits into a datagram of 1,200 bytes is sent
//!    right there, once. Ours is larger, so it goes into the queue for its follower
//!    (`locked_state/node_queue.rs`). Later entries line up behind it, even small ones, because the
//!    follower needs entries in order. Heartbeats, votes and replies bypass the queue.
//! 2. **Encode.** The sender thread (`transport/sender.rs`) takes one or more messages from the
//!    queue, encodes them outside the transport's lock, and passes the bytes to the queue's
//!    [`FragmentSender`]. If the queue is empty and gets just one message of at most 16 KiB, the
//!    thread that calls `send` normally does this itself, and sends the first fragments too.
//! 3. **Handshake.** Before its first transfer, the `FragmentSender` exchanges a handshake with the
//!    follower. The reply proves that the follower supports fragments and that datagrams of that
//!    size get through. It also gives the size of the follower's receive buffer, and a first sample
//!    of the round-trip time (RTT).
//! 4. **Send.** [`FragmentSender::poll`] returns fragments until the congestion window is full,
//!    paced so that a window is spread over one RTT. On Linux, each [`Packet`] is a *run* of
//!    consecutive fragments, which `Link::send_packets` passes to the socket as one *batch*, using
//!    UDP segmentation offload (GSO).
//! 5. **Reassemble.** The follower's receiver thread (`transport/receiver.rs`) stores each run in a
//!    [`Reassembler`], and sends one ack for each group of datagrams that it reads. When the last
//!    missing fragment arrives, it acks at once, decodes the messages and hands them to Raft.
//! 6. **Handle the acks.** The leader's receiver thread passes each ack to
//!    [`FragmentSender::on_reply`]. An ack frees space in the window, so the receiver thread sends
//!    the next few fragments itself, and leaves the rest and all timers to the sender thread. Once
//!    every fragment is acked, the queue drops the messages and the next transfer can begin.
//!
//! An ack only says that bytes have reached the follower's memory, and Raft never sees it. The
//! follower's reply to the AppendEntries is a separate, small message.
//!
//! # One lost fragment
//!
//! A fragment has an `index`, its position in the transfer, and a sequence `number`, which is new
//! for every transmission. An ack has the first missing index (`next`), a bitmap of the later
//! indexes that have arrived (`bits`), and the highest sequence number seen (`latest`). Here the
//! handshake is done, and all six fragments of the transfer fit into the window:
//!
//! ```text
//! leader                                        follower
//!   |--- index 0, number 1 ------------------------>|
//!   |--- index 1, number 2 ---------X lost          |
//!   |--- index 2, number 3 ------------------------>|
//!   |--- index 3, number 4 ------------------------>|
//!   |<-- ack: next 1, bits {2,3}, latest 4 ---------|  (a)
//!   |--- index 4, number 5 ------------------------>|
//!   |--- index 5, number 6 ------------------------>|
//!   |<-- ack: next 1, bits {2,3,4,5}, latest 6 -----|  (b)
//!   |--- index 1, number 7 ------------------------>|
//!   |<-- ack: next 6, latest 7 ---------------------|  the transfer is complete
//!   |<-- Raft's reply to the AppendEntries ---------|  after the follower's fsync
//! ```
//!
//! A missing fragment counts as lost once `latest >= number + 3`. At (a), number 2 may merely have
//! been reordered, so the leader waits. At (b), it is lost, and the leader retransmits it.
//!
//! That rule cannot detect a loss at the end of a transfer, or the loss of the last ack. For those
//! cases there is a retransmission timeout. When it expires, the sender retransmits the two oldest
//! unacked fragments, and the ack for them shows what else is missing.
//!
//! # Pipelining
//!
//! If every transfer waited for the previous one's last ack, a commit under load would take two
//! RTTs. So at an RTT of 4 ms or more, a transfer of entries may begin as soon as the previous one
//! has been sent, provided that each of them fits into the window. The previous transfer is then
//! *released*: it stays in flight, but is never retransmitted, because a receiver drops an
//! incomplete transfer when a later one begins. Raft has to repair such a loss, which takes about
//! three RTTs, so the sender then suspends pipelining for a while.
//!
//! # Which layer retransmits what
//!
//! | lost | sent again by | when |
//! |---|---|---|
//! | a fragment of the current transfer | `FragmentSender` | an ack shows the gap, or on timeout |
//! | a handshake to a node | `FragmentSender` | after 20 ms, doubling up to 160 ms |
//! | an ack | nobody | the next ack has the same information |
//! | entries in a released transfer | Raft | the follower rejects the next AppendEntries |
//! | entries in a single datagram | Raft | the follower rejects the next AppendEntries |
//! | the contents of an abandoned queue | Raft | the follower replies again and shows the gap |
//! | a client's request, or the whole reply | the client, which retries | on timeout |
//!
//! A node abandons a queue when no ack has arrived for 2 seconds, or for four RTTs if that is
//! longer. Until then, the queue drops Raft's retransmissions of data that it still holds, so only
//! one layer retransmits that data. A transfer that restarts with another datagram size may be
//! delivered twice, which Raft and the clients tolerate like any other duplicate.
//!
//! # Losses and duplicates that remain
//!
//! - A Raft message of up to 1,200 bytes, or a client's message that fits into one datagram, is
//!   sent once, so it can be lost or reordered. Without keys, a datagram that the network
//!   duplicates is delivered twice.
//! - A node abandons its fragmented messages to a silent client as it does those to a peer. It also
//!   drops queued entries that a new term or a retransmission replaces.
//! - A fragmented message can arrive twice if its receiver restarts, or if so many acks are lost
//!   that the sender starts over with smaller datagrams.
//!
//! A client ignores replies to its earlier calls, and replies to an earlier client on the same
//! port.
//!
//! # Files
//!
//! | file | job |
//! |---|---|
//! | `sender` | does the handshake, chooses the datagram size, and drives the current transfer |
//! | `retransmission` | tracks the fragments of one transfer, and detects their loss |
//! | `packet` | encodes and encrypts a run of fragments as one batch |
//! | `congestion` | derives the window, the pacing and the timeout from delay and loss |
//! | `pipeline` | tracks the released transfers, and decides when to suspend pipelining |
//! | `backoff` | decides how long GSO or pipelining stays suspended after a loss |
//! | `reassembly` | stores incoming fragments within a memory limit, and produces the acks |

mod backoff;
mod congestion;
mod packet;
mod pipeline;
mod reassembly;
mod retransmission;
mod sender;
#[cfg(test)]
mod tests;

pub use packet::Packet;
pub use reassembly::Reassembler;
pub(crate) use reassembly::{Incomplete, Source};
pub use sender::FragmentSender;
pub(crate) use sender::SenderFactory;
