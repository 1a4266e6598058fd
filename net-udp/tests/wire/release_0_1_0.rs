//! Programs that were written for release 0.1.0 must compile: each `match` here has exactly the
//! variants of that release, and each struct exactly its fields.

use biglock::{NodeId, SessionRequest};
use biglock_udp::Swapped;
use biglock_udp::codec::{
    ClientRequest, Invalid, MemberInfo, Outcome, Request, RequestBody, decode_request,
    encode_client_request,
};

use crate::samples::CLUSTER;

fn of_ask(ask: &RequestBody) -> usize {
    match ask {
        RequestBody::Session(request) => request.command_len(),
        RequestBody::Read(question) => question.len(),
        RequestBody::Members
        | RequestBody::Change(_)
        | RequestBody::Transfer(_)
        | RequestBody::Snapshot => 0,
    }
}

fn of_outcome(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Session(_) | Outcome::Value(_) => "reply",
        Outcome::Members {
            members: _,
            leader: _,
        } => "members",
        Outcome::Changed | Outcome::Leads(_) | Outcome::Snapshot(_) => "done",
        Outcome::NotLeader { leader: _ } | Outcome::Busy | Outcome::Undecided => "again",
        Outcome::TooLarge { size: _, limit: _ }
        | Outcome::AnswerTooLarge { size: _ }
        | Outcome::Refused(_) => "failed",
    }
}

fn is_foreign(why: Invalid) -> bool {
    match why {
        Invalid::Version
        | Invalid::Cluster
        | Invalid::Kind
        | Invalid::Stranger
        | Invalid::Misaddressed => true,
        Invalid::Oversized | Invalid::Truncated | Invalid::Trailing | Invalid::Malformed => false,
    }
}

fn of_swap(swapped: Swapped) -> usize {
    match swapped {
        Swapped::Done => 0,
        Swapped::Found(value) => value.map_or(0, |value| value.len()),
    }
}

/// A server of another program that understands Biglock's clients.
#[test]
fn enums_can_be_matched_without_a_wildcard() {
    let request = ClientRequest {
        client: 1,
        xid: 2,
        ask: RequestBody::Session(SessionRequest::Close { session: 3 }),
    };
    let mut buffer = [0; 100];
    let datagram = encode_client_request(&mut buffer, CLUSTER, &request).unwrap();
    match decode_request(datagram, CLUSTER).unwrap() {
        Request::Client(ClientRequest { client, xid, ask }) => {
            assert_eq!((client, xid, of_ask(&ask)), (1, 2, 0));
        }
        Request::Messages(_) | Request::Status => panic!("it is a request of a client"),
    }
    assert!(is_foreign(
        decode_request(datagram, CLUSTER + 1).unwrap_err()
    ));
    let listed = MemberInfo {
        voter: true,
        address: None,
    };
    let members = Outcome::Members {
        members: [(NodeId(1), listed)].into(),
        leader: None,
    };
    assert_eq!(of_outcome(&members), "members");
    assert_eq!(of_swap(Swapped::Found(Some("value".into()))), 5);
}
