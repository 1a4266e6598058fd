//! Clients with lost replies, and servers with unusual answers.

use std::sync::mpsc;
use std::time::Duration;

use biglock::{Config, NodeId, SessionReply, SessionRequest};
use biglock_doubles::udp::FakeServer;
use biglock_udp::codec::{AnyAsk, ClientRequest, Outcome};
use biglock_udp::{Client, ClientError, KvClient, LastResponse};
use bytes::Bytes;

use crate::bytes;
use crate::cluster::{CLUSTER, Cluster, Server, bind};
use crate::common::{TIMEOUT, client_config, loopback};
use crate::fake_node::fake_node;

fn client_of(server: &FakeServer) -> KvClient {
    let mut config = client_config(CLUSTER, [(NodeId(1), server.address)]);
    config.timeout = TIMEOUT;
    KvClient::connect(config).unwrap()
}

/// A server that opens every session, and answers commands with the result of `answer`.
fn server(mut answer: impl FnMut(u32) -> Vec<Outcome> + Send + 'static) -> FakeServer {
    let mut calls = 0;
    fake_node(1, move |request| match request.ask {
        AnyAsk::Session(SessionRequest::Open { .. }) => {
            vec![Outcome::Session(SessionReply::Opened { session: 1 })]
        }
        AnyAsk::Session(SessionRequest::Call { .. }) => {
            calls += 1;
            answer(calls)
        }
        _ => vec![],
    })
}

#[test]
fn a_session_that_expired_during_a_doubtful_call_is_reported() {
    // The first copy may have run, and its reply may be lost.
    let server = server(|call| match call {
        1 => vec![],
        _ => vec![Outcome::Session(SessionReply::Expired)],
    });
    let error = client_of(&server).put("a", "1").unwrap_err();
    assert!(matches!(error, ClientError::SessionExpired), "{error}");
    assert!(error.may_have_run());
    assert!(error.to_string().contains("may have run"), "{error}");
}

/// The same, but node 1 is no longer the leader, and the network duplicates the datagram that
/// reports this. It does not concern the first copy.
#[test]
fn a_duplicated_not_leader_reply_does_not_settle_a_call() {
    let no_leader = Outcome::NotLeader { leader: None };
    let expired = Outcome::Session(SessionReply::Expired);
    let server = server(move |call| match call {
        1 => vec![],
        2 => vec![no_leader.clone(), no_leader.clone()],
        _ => vec![expired.clone()],
    });
    let error = client_of(&server).put("a", "1").unwrap_err();
    assert!(matches!(error, ClientError::SessionExpired), "{error}");
}

/// Even if the request was sent only once, because the network may have duplicated it.
#[test]
fn an_expired_session_is_reported_once_and_then_replaced() {
    let server = server(|call| {
        vec![Outcome::Session(match call {
            // The command, and the inquiry about it.
            1 | 2 => SessionReply::Expired,
            _ => SessionReply::Done(done()),
        })]
    });
    let client = client_of(&server);
    let error = client.put("a", "1").unwrap_err();
    assert!(matches!(error, ClientError::SessionExpired), "{error}");
    client.put("a", "1").unwrap();
}

fn done() -> Bytes {
    biglock::codec::encode(&biglock::kv::Reply::Done).into()
}

/// A session is closed before it expires. The client waits for that, so that an abandoned command
/// of the session never runs.
#[test]
fn a_session_that_may_expire_during_a_call_is_replaced_first() {
    let asks = |patience| {
        let (sender, receiver) = mpsc::channel();
        // The requests that opened a session, and whether a close request has arrived.
        let (mut opens, mut closing) = (Vec::new(), false);
        let mut first_sequence = None;
        let server = fake_node(1, move |ClientRequest { xid, ask, .. }| {
            let AnyAsk::Session(ask) = ask else {
                assert_eq!(ask, AnyAsk::Members);
                return None;
            };
            let (what, reply) = match ask {
                SessionRequest::Open { .. } => {
                    if opens.last() != Some(&xid) {
                        opens.push(xid);
                    }
                    let session = opens.len() as u64;
                    (format!("open {session}"), SessionReply::Opened { session })
                }
                SessionRequest::Call {
                    session, sequence, ..
                } => {
                    let number = 1 + sequence - *first_sequence.get_or_insert(sequence);
                    let what = format!("call {number} in {session}");
                    (what, SessionReply::Done(done()))
                }
                SessionRequest::Close { session } => {
                    // The first one is lost.
                    if !std::mem::replace(&mut closing, true) {
                        return None;
                    }
                    (format!("close {session}"), SessionReply::Expired)
                }
            };
            let _ = sender.send(what);
            Some(Outcome::Session(reply))
        });
        let mut config = client_config(CLUSTER, [(NodeId(1), server.address)]);
        config.timeout = TIMEOUT;
        config.patience = patience;
        let client = Client::connect(config).unwrap();
        for _ in 0..2 {
            client.call("once").unwrap();
        }
        // On a busy machine, the client repeats some requests.
        let mut asks: Vec<String> = receiver.try_iter().collect();
        asks.dedup();
        asks
    };
    let lives_on = asks(Duration::from_secs(10_000));
    assert_eq!(lives_on, ["open 1", "call 1 in 1", "call 2 in 1"]);
    let too_short = asks(TIMEOUT + Duration::from_nanos(1));
    let each_its_own = ["open 1", "call 1 in 1", "close 1", "open 2", "call 2 in 2"];
    assert_eq!(too_short, each_its_own);
}

/// A node refuses a command that exceeds its limit. Another node with a higher limit may have run
/// it.
#[test]
fn a_command_that_is_too_long_for_one_node_may_have_run_at_another() {
    let limit = || Outcome::TooLarge { size: 9, limit: 5 };
    let put = |fake: &FakeServer, nodes| {
        let servers = (1..=nodes).map(|id| (NodeId(id), fake.address));
        let mut config = client_config(CLUSTER, servers);
        config.timeout = TIMEOUT;
        let client = KvClient::connect(config).unwrap();
        client.put("a", "1").unwrap_err()
    };
    let one = server(move |_| vec![limit()]);
    let error = put(&one, 1);
    assert!(matches!(error, ClientError::TooLarge { .. }), "{error}");
    assert!(!error.may_have_run(), "{error}");
    // The first node does not answer, so the client sends the command to the second.
    let two = server(move |call| if call == 1 { vec![] } else { vec![limit()] });
    let error = put(&two, 2);
    assert!(matches!(error, ClientError::TooLarge { .. }), "{error}");
    let may = error.may_have_run();
    assert!(may, "the node that did not answer may have run it: {error}");
    assert!(error.to_string().contains("may have run"), "{error}");
}

/// A node may need longer than the client waits for it, for example to find out that there is no
/// leader.
#[test]
fn a_late_answer_is_the_reason_of_a_timeout() {
    let mut requests = 0;
    let both = fake_node(1, move |_| {
        requests += 1;
        // Node 1 answers when the client has sent the request to node 2, which is silent.
        (requests % 2 == 0).then_some(Outcome::NotLeader { leader: None })
    });
    let servers = [1, 2].map(|id| (NodeId(id), both.address));
    let mut config = client_config(CLUSTER, servers);
    config.timeout = Duration::from_secs(1);
    let error = KvClient::connect(config).unwrap().get("a").unwrap_err();
    let ClientError::TimedOut { heard, .. } = error else {
        panic!("{error}");
    };
    assert_eq!(heard, LastResponse::NoLeader(NodeId(1)));
}

#[test]
fn a_cluster_that_lost_its_data_is_a_new_one() {
    let mut cluster = Cluster::start(1);
    let client = cluster.client();
    client.put("a", "1").unwrap();
    cluster.stop(1);
    // `stop` has dropped the last handle, so the address is free.
    let transport = bind(1, cluster.addresses[&NodeId(1)]);
    let again = Server::start(Config::new(1, [1]), transport);
    cluster.nodes.insert(1, again);
    // The client cannot know whether the command ran before the data was lost.
    let error = client.append("a", "1").unwrap_err();
    assert!(matches!(error, ClientError::SessionExpired), "{error}");
    client.append("a", "2").unwrap();
    assert_eq!(client.get("a").unwrap(), Some(bytes("2")));
}

/// A cluster in memory has no identity, so a client cannot tell that it has started afresh. Both
/// clients get the same session ID. Either can have the higher sequence numbers.
#[test]
fn clients_that_share_a_session_lose_no_write_and_fail_once() {
    let start = |address| {
        let server = Server::start(Config::new(1, [1]), bind(1, address));
        server.node.wait_for_leader(TIMEOUT).unwrap();
        server.node.read_barrier().unwrap();
        server
    };
    let connect = |address| {
        let mut config = client_config(CLUSTER, [(NodeId(1), address)]);
        (config.timeout, config.patience) = (TIMEOUT, 10 * TIMEOUT);
        KvClient::connect(config).unwrap()
    };
    let mut has_shared = false;
    for (old_calls, new_calls) in [(1, 1), (1, 2), (2, 1), (1, 20), (20, 2)] {
        let former = start(loopback());
        let address = former.transport.local_addr();
        let [old, new] = [address; 2].map(connect);
        (0..old_calls).for_each(|_| old.put("a", "old").unwrap());
        former.node.shutdown().unwrap();
        let fresh = start(address);
        (0..new_calls).for_each(|_| new.put("a", "new").unwrap());

        let (clients, mut failures) = ([old, new], 0);
        for turn in 0..10 {
            let key = turn.to_string();
            match clients[turn % 2].append(key.clone(), "x") {
                Ok(_) => assert_eq!(fresh.store.get(&key), Some(bytes("x"))),
                Err(ClientError::SessionExpired) => failures += 1,
                Err(error) => panic!("{error}"),
            }
        }
        assert!(failures <= 1, "after {old_calls} and {new_calls} calls");
        has_shared |= failures == 1;
    }
    assert!(has_shared, "the clients never got the same session ID");
}

#[test]
fn an_answer_to_another_question_is_an_error() {
    let server = server(|_| vec![Outcome::Session(SessionReply::Closed)]);
    let error = client_of(&server).put("a", "1").unwrap_err();
    assert!(matches!(error, ClientError::Nonsense(_)), "{error}");

    let garbage =
        crate::lost_replies::server(|_| vec![Outcome::Session(SessionReply::Done(bytes("?")))]);
    let error = client_of(&garbage).put("a", "1").unwrap_err();
    assert!(error.to_string().contains("state machine"), "{error}");
    assert!(error.may_have_run());
}
