//! The choice among the IP addresses of one node. A plain value.

use std::net::SocketAddr;

/// The IP addresses at which a node may listen. The one from which its latest message came is in
/// use. While the node is silent, they are tried in turn.
#[derive(Default)]
pub(crate) struct Route {
    all: Vec<SocketAddr>,
    /// Without it, the first address is in use.
    chosen: Option<SocketAddr>,
    /// How often the address was tried since the latest message from the node.
    unanswered: u32,
    /// Whether the node has answered at any time.
    is_proven: bool,
}

impl Route {
    /// Replaces the addresses. The chosen one stays in use if it is among them.
    pub(crate) fn set(&mut self, addresses: impl IntoIterator<Item = SocketAddr>) {
        self.all.clear();
        for address in addresses {
            if !self.contains(address) {
                self.all.push(address);
            }
        }
        self.chosen = self.chosen.filter(|chosen| self.all.contains(chosen));
    }

    pub(crate) fn contains(&self, address: SocketAddr) -> bool {
        self.all.contains(&address)
    }

    /// The address in use.
    pub(crate) fn current(&self) -> Option<SocketAddr> {
        self.chosen.or(self.all.first().copied())
    }

    /// Records a message of the node. If its source is none of the addresses, as behind a NAT, it
    /// confirms the one in use.
    pub(crate) fn answered(&mut self, from: SocketAddr) {
        let source = Some(from).filter(|from| self.contains(*from));
        self.chosen = source.or(self.current());
        (self.unanswered, self.is_proven) = (0, true);
    }

    /// Records a try. After too many without an answer, the next address is in use. The first limit
    /// applies until the node has answered once, and the second one from then on.
    pub(crate) fn tried(&mut self, (at_first, later): (u32, u32)) {
        if self.unanswered < if self.is_proven { later } else { at_first } {
            self.unanswered += 1
        } else {
            self.advance()
        }
    }

    /// Takes the next address.
    pub(crate) fn advance(&mut self) {
        let current = self.current();
        let mut from_it = self.all.iter().skip_while(|at| Some(**at) != current);
        (self.chosen, self.unanswered) = (from_it.nth(1).copied(), 0);
    }
}
