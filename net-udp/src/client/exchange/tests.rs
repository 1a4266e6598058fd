//! Exchanges without a socket. The scenarios of `verify/site` combine their inputs.

use biglock::SessionReply;

use super::receive::Arrived;
use super::*;
use crate::ClientConfig;
use crate::codec::{
    AnyAsk, ClientReply, Fragment, MAX_DATAGRAM, MAX_LONG, NO_NODE, Part, reply_content,
};

/// A node fails in the middle of a long answer. The next one sends all of it.
const LIMITS: Limits = Limits {
    timeout: Duration::from_secs(10),
    until: Time::NEVER,
    ends_if_busy: false,
};

#[test]
fn an_unfinished_answer_leaves_room_for_another() {
    let address = |id| SocketAddr::from(([127, 0, 0, 1], id as u16));
    let config = ClientConfig::new(1, [1, 2].map(|id| (NodeId(id), address(id))));
    let servers = Servers::new(&config, address(0), |_| false);
    let client = &mut ClientState::new(config, servers, 1 << 20, fastrand::Rng::with_seed(1));
    let request = client.next_request(AnyAsk::Read("a".into()));
    let content = reply_content(&ClientReply {
        client: client.id,
        xid: client.xid(),
        outcome: Outcome::Value(vec![7; MAX_LONG].into()),
    });
    let mut exchange = Exchange::new(Time::ZERO, client, request, Target::Any, LIMITS);
    let (size, mut buffer, mut last) = (60_000, vec![0; MAX_DATAGRAM], Arrived::Other);
    let count = content.len().div_ceil(size) as u32;
    for (id, fragments) in [(1, count / 2), (2, count)] {
        for (bytes, index) in content.chunks(size).zip(0..fragments) {
            let part = Part::Piece(Fragment {
                transfer: 1,
                number: index + 1,
                total: content.len() as u32,
                size: size as u16,
                index,
                bytes,
            });
            let datagram = part.encode(&mut buffer, 1, NodeId(id), NO_NODE).unwrap();
            last = exchange.on_datagram(Time::ZERO, &mut &[datagram][..], address(id));
        }
    }
    assert!(matches!(last, Arrived::Reply(NodeId(2), _)));
}

#[test]
fn a_long_command_corrects_the_timer_after_a_slow_opening() {
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let config = ClientConfig::new(1, [(NodeId(1), address)]);
    let (servers, timeout) = (Servers::new(&config, address, |_| false), config.timeout);
    let client = &mut ClientState::new(config, servers, 1 << 20, fastrand::Rng::with_seed(1));
    let time = 8 * UNMEASURED;
    let opening = Answered {
        time,
        sent: 5,
        since_attempt: UNMEASURED,
        size: 0,
        is_typical: false,
        request_timeout: timeout,
    };
    client.timers.learn(true, &opening);
    assert_eq!(client.timers.reply_timeout(true, timeout), time);
    let command = biglock::SessionRequest::Call {
        session: 1,
        sequence: 1,
        seen: 0,
        command: vec![7; 5000].into(),
    };
    let request = client.next_request(AnyAsk::Session(command));
    let exchange = Exchange::new(Time::ZERO, client, request, Target::Leader, LIMITS);
    let done = Outcome::Session(SessionReply::Done("".into()));
    exchange.finish(Time::ZERO, End::Answered(done)).unwrap();
    assert_eq!(client.timers.reply_timeout(true, timeout), UNMEASURED);
}
