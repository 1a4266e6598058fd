//! The advice that the binary adds to the timeout of a read or a backup, and the exit statuses of
//! those timeouts.

use std::collections::BTreeMap;

use biglock::NodeId;
use biglock_doubles::udp::FakeServer;
use biglock_udp::codec::{self, AnyAsk, ClientReply, MemberInfo, Outcome, SAFE_DATAGRAM};

use crate::cluster::Silent;
use crate::process::{Ended, run_until};

const LIST_ALL: &str = "list them too, so that a read can avoid a node that lags behind or is down";
const SEE_LOG: &str = "a node may have exited, in which case its log names the cause";

/// The commands that begin with a read, except `backup`. Each stops at that read if it times out,
/// so nothing is sent to the address in `add` and `move`.
const READS: [&[&str]; 6] = [
    &["get", "a"],
    &["list"],
    &["members"],
    &["members", "add", "4=127.0.0.1:7004"],
    &["members", "move", "1=127.0.0.1:7004"],
    &["members", "remove", "1"],
];

/// A fake node 1 that replies to a request if `answer` returns an outcome.
fn fake_node(mut answer: impl FnMut(AnyAsk) -> Option<Outcome> + Send + 'static) -> FakeServer {
    FakeServer::new(move |socket, datagram, from| {
        let Ok(Some(request)) = codec::decode_client_request(datagram, 1) else {
            return;
        };
        let (client, xid, buffer) = (request.client, request.xid, &mut [0; SAFE_DATAGRAM]);
        if let Some(outcome) = answer(request.ask) {
            let reply = ClientReply {
                client,
                xid,
                outcome,
            };
            let reply = codec::encode_client_reply(buffer, 1, NodeId(1), &reply);
            let _ = socket.send_to(reply.expect("the reply fits"), from);
        }
    })
}

/// A node that holds every request, as a lagging follower holds a read. It answers only leader
/// queries, with "busy".
fn lagging_node() -> FakeServer {
    fake_node(|ask| (ask == AnyAsk::Transfer(NodeId(0))).then_some(Outcome::Busy))
}

/// The member list of a cluster that consists of node 1.
fn members() -> Outcome {
    let (address, voter) = (None, true);
    Outcome::Members {
        members: BTreeMap::from([(NodeId(1), MemberInfo { address, voter })]),
        leader: Some(NodeId(1)),
    }
}

/// Runs a command that times out with this `cause`. Retries if it reports another cause, because a
/// fake node on a busy machine may reply too late.
#[track_caller]
fn time_out(args: &[&str], servers: impl ToString, cause: &str) -> Ended {
    let options = ["--servers", &servers.to_string(), "--timeout-ms=200"];
    run_until(&[args, &options].concat(), cause)
}

/// Checks the exit status, and that the message has exactly this advice, at its end.
#[track_caller]
fn check(ended: Ended, status: i32, advice: Option<&str>) {
    ended.exited_with(status, &["no answer within"]);
    for known in [LIST_ALL, SEE_LOG] {
        let expected = usize::from(advice == Some(known));
        assert_eq!(ended.stderr.matches(known).count(), expected, "{ended:?}");
    }
    let is_last = advice.is_none_or(|advice| ended.stderr.trim_end().ends_with(advice));
    assert!(is_last, "{ended:?}");
}

#[test]
fn a_read_with_one_address_advises_listing_all_nodes() {
    let (lagging, silent) = (lagging_node(), Silent::nodes(&[1]));
    let leaderless = fake_node(|_| Some(Outcome::NotLeader { leader: None }));
    for (servers, cause, status) in [
        (lagging.address.to_string(), "node 1 has the request", 6),
        (leaderless.address.to_string(), "knows no leader", 5),
        (silent.peers.clone(), "no node responded", 6),
    ] {
        for read in READS {
            let ended = time_out(read, &servers, cause);
            check(ended, status, Some(LIST_ALL));
        }
    }
}

#[test]
fn a_read_with_several_addresses_gets_no_advice() {
    let (lagging, silent) = (lagging_node(), Silent::nodes(&[2]));
    let servers = format!("1={},{}", lagging.address, silent.peers);
    for read in READS.into_iter().chain([&["backup", "-"][..]]) {
        let ended = time_out(read, &servers, "has the request");
        check(ended, 6, None);
    }
    let in_two_flags = ["get", "a", "--servers", &silent.peers];
    let ended = time_out(&in_two_flags, lagging.address, "no answer");
    check(ended, 6, None);
}

#[test]
fn other_requests_with_one_address_get_no_advice() {
    let node = fake_node(|ask| (ask == AnyAsk::Members).then(members));
    let servers = format!("1={}", node.address);
    for (args, cause) in [
        (&["put", "a", "1"][..], "no node responded"),
        (&["transfer", "1"], "no node responded"),
        (&["snapshot"], "no node responded"),
        // The read of the members succeeds, and then the change times out.
        (&["members", "remove", "1"], "may have run"),
    ] {
        let ended = time_out(args, &servers, cause);
        check(ended, 6, None);
    }
}

#[test]
fn a_backup_whose_node_falls_silent_points_to_the_log() {
    // The node begins the snapshot, and then answers nothing more.
    let mut has_begun = false;
    let node = fake_node(move |ask| match ask {
        _ if has_begun => None,
        AnyAsk::Members => Some(members()),
        _ => {
            has_begun = true;
            Some(Outcome::Busy)
        }
    });
    let ended = time_out(&["backup", "-"], node.address, "no node responded");
    check(ended, 6, Some(SEE_LOG));
    let silent = Silent::nodes(&[1, 2]);
    let ended = time_out(&["backup", "-"], &silent.peers, "no node responded");
    check(ended, 6, Some(SEE_LOG));
}

#[test]
fn a_backup_through_a_lagging_node_advises_listing_all_nodes() {
    let node = lagging_node();
    let ended = time_out(&["backup", "-"], node.address, "has the request");
    check(ended, 6, Some(LIST_ALL));
}

#[test]
fn a_backup_from_a_busy_node_gets_no_advice() {
    let node = fake_node(|ask| match ask {
        AnyAsk::Members => Some(members()),
        _ => Some(Outcome::Busy),
    });
    let args = ["backup", "-", "--snapshot-timeout-ms=200"];
    check(time_out(&args, node.address, "node 1 is busy"), 6, None);
}
