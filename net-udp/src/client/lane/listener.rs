//! The listener of a client's [watches](crate::client::queue::watches). It tells the nodes where to
//! send notices, and passes those on to the queue.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::codec::bounded;
use biglock::{Outside, Time};

use super::Lane;
use crate::client::queue::lanes::Loan;
use crate::client::queue::watches::POLL_INTERVAL;
use crate::client::shared::Shared;
use crate::codec::{self, Notice, Outcome};

/// How long the listener waits for a datagram. Nothing can interrupt that wait, so it takes this
/// long to notice a new node, or that the client has closed.
const WAIT: Duration = Duration::from_millis(100);

/// Listens until the client no longer needs it.
pub(crate) fn listen(shared: &Shared, outside: &mut Outside, loan: Loan) {
    let mut lane = Lane::of(shared, loan).ok();
    if let Some(lane) = &mut lane {
        lane.listen(shared, outside);
    }
    shared.enter(outside, "stop listening", |state| {
        let now = state.now;
        state.end_listening();
        match lane {
            Some(lane) => state.return_lane(lane),
            None => state.lanes.on_open_failure(now),
        }
    });
}

impl Lane {
    fn listen(&mut self, shared: &Shared, outside: &mut Outside) {
        let (mut notice, mut told, mut renewal) = (None, Vec::new(), Time::ZERO);
        loop {
            let next = shared.enter(outside, "pass on a notice", |state| {
                notice.take().inspect(|notice| state.on_notice(notice));
                let news = (state.watches.listener, state.lanes.knowledge.clone());
                state.keeps_listening().then_some(news)
            });
            let Some((listener, knowledge)) = next else {
                return;
            };
            self.learn(knowledge);
            // Any node may serve the next poll.
            let servers = &self.state.servers;
            let nodes = Vec::from_iter(servers.nodes().filter_map(|id| servers.address(id)));
            if nodes != told || self.now() >= renewal {
                self.ask_for_notices(listener, &nodes);
                (told, renewal) = (nodes, self.now() + POLL_INTERVAL);
            }
            notice = self.receive_notice(shared, outside);
        }
    }

    fn ask_for_notices(&mut self, listener: u64, nodes: &[SocketAddr]) {
        for &to in nodes {
            self.state.ask_for_notices(listener, to);
        }
        self.io.socket.flush(&mut self.state.outbox);
    }

    /// Returns `None` after a timeout, or for any other datagram.
    fn receive_notice(&mut self, shared: &Shared, outside: &mut Outside) -> Option<Notice> {
        let datagram = self.io.receive_one(WAIT)?;
        let (_, reply) = codec::decode_client_reply(&datagram, self.state.config.cluster).ok()?;
        let is_own_cluster = self.state.binding.tag().write(reply.xid) == reply.xid;
        match &reply.outcome {
            _ if !self.state.is_notice(&reply) => None,
            Outcome::Value(notice) => bounded::decode(notice).ok(),
            // There is a new leader. The watches may be on the old one, so poll the new one now.
            &Outcome::NotLeader {
                leader: Some((leader, _)),
            } if is_own_cluster => {
                if self.state.servers.knows(leader) {
                    self.state.first_node = leader;
                    self.publish(shared, outside);
                }
                Some(Notice::Missed)
            }
            _ => None,
        }
    }
}
