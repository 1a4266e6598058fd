//! Warns, once per sender, about datagrams that are dropped because of mismatched keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Time};

use crate::authentication::is_sealed;
use crate::codec::VERSION;

/// How many sender addresses are remembered as already warned about. Cluster members may fill the
/// table to twice this size. Beyond the limit, dropped datagrams are counted without a warning.
const MAX_ADDRESSES: usize = 512;

/// A sender is forgotten after this time without a key mismatch, so its next mismatch warns again.
const QUIET: Duration = Duration::from_secs(600);

/// How a sender's keys, or its use of them, differ from ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mismatch {
    OtherKey,
    NoKeyThere,
    NoKeyHere,
}

impl Mismatch {
    /// Classifies a datagram that was not authenticated. `None` if it is not a Biglock datagram, or
    /// if neither side has keys.
    pub(super) fn of(datagram: &[u8], has_keys: bool) -> Option<Mismatch> {
        match (has_keys, is_sealed(datagram)) {
            (true, true) => Some(Mismatch::OtherKey),
            (true, false) => (datagram.first() == Some(&VERSION)).then_some(Mismatch::NoKeyThere),
            (false, true) => Some(Mismatch::NoKeyHere),
            (false, false) => None,
        }
    }

    pub(super) fn warn(self, node: NodeId, from: SocketAddr) {
        let cause = match self {
            Mismatch::OtherKey => "uses a key that this node does not have",
            Mismatch::NoKeyThere => "has no key, but this node has one",
            Mismatch::NoKeyHere => "has a key, but this node has none",
        };
        tracing::warn!(
            node = node.0,
            %from,
            "a sender {cause}, so its datagrams are dropped: give all nodes and clients the same \
             key file"
        );
    }
}

/// The senders that we have warned about, each with the time of its latest key mismatch.
#[derive(Default)]
pub(super) struct WrongKeys {
    logged: BTreeMap<SocketAddr, Time>,
    /// When to remove the senders that have been quiet.
    sweep_at: Time,
}

impl WrongKeys {
    /// Records a key mismatch, and returns whether to warn about its sender. Nodes are identified
    /// by IP and port, but clients only by IP, because their port changes with every run.
    pub(super) fn is_new(&mut self, now: Time, from: SocketAddr, is_node: bool) -> bool {
        if now >= self.sweep_at {
            self.logged.retain(|_, latest| now < *latest + QUIET);
            self.sweep_at = now + QUIET / 10;
        }
        let sender = if is_node { from } else { (from.ip(), 0).into() };
        if let Some(latest) = self.logged.get_mut(&sender) {
            *latest = now;
            return false;
        }
        // Reserve half of the table for nodes. Otherwise clients with wrong keys could fill it, and
        // a node with a wrong key would get no warning.
        let has_capacity = self.logged.len() + 2 <= MAX_ADDRESSES * (1 + usize::from(is_node));
        if has_capacity {
            // A client is recorded by IP only (`sender`). Also record the IP and port (`from`), to
            // avoid a second warning if the sender later turns out to be a node.
            self.logged.extend([(sender, now), (from, now)]);
        }
        has_capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: u16, port: u16) -> SocketAddr {
        ([127, 0, (host >> 8) as u8, host as u8], port).into()
    }

    #[test]
    fn a_sender_is_logged_once_until_it_has_been_quiet() {
        let (mut senders, mut now) = (WrongKeys::default(), Time::ZERO);
        for round in 0..5 {
            let all = [(1, true), (2, true), (100 + round, false)];
            let logged = all.map(|(port, is_node)| senders.is_new(now, at(1, port), is_node));
            assert_eq!(logged, [round == 0; 3]);
            now = now + QUIET / 2;
        }
        assert!(senders.is_new(now + QUIET, at(1, 1), true));
    }

    #[test]
    fn many_senders_neither_fill_the_memory_nor_hide_a_node() {
        let (mut senders, now) = (WrongKeys::default(), Time::ZERO);
        let logged = (0..5000).filter(|host| senders.is_new(now, at(host % 1000, 1), false));
        assert_eq!(logged.count(), MAX_ADDRESSES / 2);
        assert_eq!(senders.logged.len(), MAX_ADDRESSES);
        assert!(!senders.is_new(now, at(1, 1), true), "it was logged");
        assert!(senders.is_new(now, at(1, 2), true));
    }
}
