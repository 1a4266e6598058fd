use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::sync::mpsc::channel;
use std::time::Duration;

use biglock::{Clock, Config, MemoryStorage, Node};
use biglock_doubles::HookedTransport;

use super::*;
use crate::{UdpConfig, UdpTransport};

fn pending<R>(link: &Link, body: impl FnOnce(&mut BTreeSet<(u64, u64)>) -> R) -> R {
    let outside = &mut Outside::caller();
    link.enter(outside, "test", |state| body(&mut state.requests.pending))
}

#[test]
fn pending_requests_are_limited_and_each_is_answered_once() {
    let mut config = Config::new(1, [1, 2]);
    config.clock = Clock::manual();
    let (started, inboxes) = channel();
    let transport = HookedTransport::unconnected().on_start(move |_, inbox| {
        started.send(inbox).unwrap();
        Ok(())
    });
    let node = Node::start(config, MemoryStorage::new(), transport, ()).unwrap();
    let inbox = inboxes.try_recv().unwrap();

    let loopback = || "127.0.0.1:0".parse().unwrap();
    let transport = UdpTransport::bind(UdpConfig::new(NodeId(1), 1, loopback())).unwrap();
    let link = transport.link;
    let mut server = Server::new(link.clone(), inbox, None);
    let client = UdpSocket::bind(loopback()).unwrap();
    client
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    let at = Origin {
        sender: client.local_addr().unwrap(),
        own: None,
    };
    let mut outside = Outside::claim("test");
    let mut handle = |client, xid| {
        let ask = AnyAsk::Transfer(NodeId(2));
        let request = ClientRequest { client, xid, ask };
        server.handle(&mut outside, request, at, false);
        assert!(
            server.batch.is_empty(),
            "a transfer is not a session request"
        );
    };
    let receive = || {
        let mut buffer = [0; 2000];
        let length = client.recv(&mut buffer).unwrap();
        let (_, reply) = codec::decode_client_reply(&buffer[..length], 1).unwrap();
        (reply.xid, reply.outcome)
    };
    // A pending request is neither processed again nor answered.
    pending(&link, |all| all.insert((7, 1)));
    handle(7, 1);
    // The same number of another client is another request. This one is answered immediately, and
    // then no longer pending.
    handle(8, 1);
    handle(8, 2);
    let no_leader = || Outcome::NotLeader { leader: None };
    assert_eq!([receive(), receive()], [(1, no_leader()), (2, no_leader())]);
    assert_eq!(pending(&link, |all| all.len()), 1);

    pending(&link, |all| {
        all.extend((0..MAX_PENDING as u64).map(|xid| (9, xid)))
    });
    handle(8, 3);
    assert_eq!(receive(), (3, Outcome::Busy));
    pending(&link, |all| all.retain(|(client, _)| *client != 9));
    handle(8, 4);
    assert_eq!(receive(), (4, no_leader()));

    // A request is not processed again while its long reply is on its way.
    let content = Joined::from(bytes::Bytes::from(vec![7; 2000]));
    link.enter(&mut Outside::caller(), "test", |state| {
        assert!(state.long.reply(Time::ZERO, (at, (8, 5)), &content));
    });
    handle(8, 5);
    handle(8, 6);
    assert_eq!(receive(), (6, no_leader()));
    node.shutdown().unwrap();
}
