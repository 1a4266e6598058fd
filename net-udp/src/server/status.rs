//! Answers status requests.

use std::net::SocketAddr;

use biglock::Outside;

use super::Server;
use crate::codec::{self, Details, Report, STATUS_DATAGRAM, StatusQuery};

impl Server {
    /// Answers a status request. The reply is never larger than the request, which prevents traffic
    /// amplification.
    pub(crate) fn report(&self, outside: &mut Outside, request: &[u8], from: SocketAddr) {
        let (link, buffer) = (&*self.link, &mut [0; STATUS_DATAGRAM]);
        link.counts.status_requests.add(1);
        let status = self.inbox.status(outside);
        let (encoded, what) = match StatusQuery::of(request) {
            StatusQuery::ProbePort => {
                let port = link.socket().ok().and_then(|socket| socket.probe_port());
                let encoded = codec::encode_port(buffer, link.cluster, link.id, port);
                (encoded, "probe port")
            }
            StatusQuery::Lookups => {
                let status = link.lookup_status(outside);
                let encoded = codec::encode_lookups(buffer, link.cluster, link.id, &status);
                (encoded, "lookup status")
            }
            StatusQuery::Details => {
                let details = Details {
                    status: status.details,
                    metrics: self.inbox.node().metrics(outside),
                    disk: Some(status.disk),
                };
                let details = codec::requested_parts(request, details);
                let encoded = codec::encode_details(buffer, link.cluster, link.id, &details);
                (encoded, "status details")
            }
            StatusQuery::Report => {
                let threads = self.inbox.threads().into_iter();
                let threads = threads.map(|of| format!("{} {}", of.thread, of.activity));
                let report = Report::new(status, link.counts.snapshot(), threads);
                let encode = match link.keys {
                    Some(_) => codec::encode_authenticated_report,
                    None => codec::encode_report,
                };
                (encode(buffer, link.cluster, &report), "status")
            }
        };
        if let Err(error) = link.send_encoded(outside, encoded, from) {
            let node = link.id.0;
            tracing::debug!(node, asker = %from, %error, "{what} not sent");
        }
    }
}
