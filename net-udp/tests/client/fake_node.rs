//! A server that answers clients as a test wants.

use biglock::NodeId;
use biglock_doubles::udp::FakeServer;
use biglock_udp::codec::{self, AnyAsk, ClientReply, ClientRequest, Outcome, SAFE_DATAGRAM};

use crate::cluster::CLUSTER;

/// The request in this datagram, if it has one.
pub fn request(datagram: &[u8]) -> Option<ClientRequest<AnyAsk>> {
    let decoded = codec::decode_client_request(datagram, CLUSTER);
    decoded.ok().flatten()
}

/// A server that sends the replies that `answer` returns, in the name of node `id`.
pub fn fake_node<Replies: IntoIterator<Item = Outcome>>(
    id: u64,
    mut answer: impl FnMut(ClientRequest<AnyAsk>) -> Replies + Send + 'static,
) -> FakeServer {
    FakeServer::new(move |socket, datagram, from| {
        let request = request(datagram).expect("a request");
        let (client, xid, buffer) = (request.client, request.xid, &mut [0; SAFE_DATAGRAM]);
        for outcome in answer(request) {
            let reply = ClientReply {
                client,
                xid,
                outcome,
            };
            let reply = codec::encode_client_reply(buffer, CLUSTER, NodeId(id), &reply);
            socket.send_to(reply.unwrap(), from).unwrap();
        }
    })
}
