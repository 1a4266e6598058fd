//! Answers status requests.

use std::net::SocketAddr;

use biglock::Outside;

use super::Server;
use crate::codec::{self, Details, Report, STATUS_DATAGRAM};

/// How many peers that cannot decrypt a status names.
const MAX_NAMED_PEERS: usize = 16;

impl Server {
    /// Answers a status request. The reply is never larger than the request, which prevents traffic
    /// amplification.
    pub(crate) fn report(&self, outside: &mut Outside, request: &[u8], from: SocketAddr) {
        let (link, buffer) = (&*self.link, &mut [0; STATUS_DATAGRAM]);
        link.counts.status_requests.add(1);
        let status = self.inbox.status(outside);
        let (encoded, what) = if codec::asks_for_port(request) {
            let port = link.socket().ok().and_then(|socket| socket.probe_port());
            let encoded = codec::encode_port(buffer, link.cluster, link.id, port);
            (encoded, "probe port")
        } else if codec::asks_for_details(request) {
            let details = Details {
                status: status.details,
                metrics: self.inbox.node().metrics(outside),
                disk: Some(status.disk),
                unencrypted_peers: self.unencrypted_peers(outside, request),
            };
            let details = codec::requested_parts(request, details);
            let encoded = codec::encode_details(buffer, link.cluster, link.id, &details);
            (encoded, "status details")
        } else {
            let threads = self.inbox.threads().into_iter();
            let threads = threads.map(|of| format!("{} {}", of.thread, of.activity));
            let status = codec::readable_by(request, status);
            let report = Report::new(status, link.counts.snapshot(), threads);
            let encode = match link.keys {
                Some(_) => codec::encode_authenticated_report,
                None => codec::encode_report,
            };
            (encode(buffer, link.cluster, &report), "status")
        };
        if let Err(error) = link.send_encoded(outside, encoded, from) {
            let node = link.id.0;
            tracing::debug!(node, asker = %from, %error, "{what} not sent");
        }
    }

    /// The peers that run 0.3.16 although this node has keys, members first. The search visits
    /// every client, so the frequent probes of failure detectors do not ask for it.
    fn unencrypted_peers(&self, outside: &mut Outside, request: &[u8]) -> Vec<SocketAddr> {
        if self.link.keys.is_none() || !codec::asks_for_peers(request) {
            return Vec::new();
        }
        let (mut peers, members) = self.link.enter(outside, "list unencrypted peers", |state| {
            let members = state.addresses.members().iter();
            let members = members.filter_map(|(id, _)| state.addresses.current(id));
            let peers = state.tickets.unencrypted_peers(state.now());
            (Vec::from_iter(peers), Vec::from_iter(members))
        });
        peers.sort_by_key(|peer| !members.contains(peer));
        peers.truncate(MAX_NAMED_PEERS);
        peers
    }
}
