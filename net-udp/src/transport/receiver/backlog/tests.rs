use super::*;
use crate::codec::cluster_tag::mark;

fn arrival(client: u64, xid: u64) -> Arrival {
    let ask = Meaning::Plain(crate::codec::AnyAsk::Members);
    Arrival {
        request: ClientRequest { client, xid, ask },
        from: Origin {
            sender: ([127, 0, 0, 1], 1).into(),
            own: None,
        },
        long_reply: true,
        ticket: None,
        length: 1024 - OVERHEAD,
        is_fragmented: false,
    }
}

/// What is served at `now` of requests that arrived at these times.
fn served(requests: impl IntoIterator<Item = (Time, RequestId)>, now: Time) -> Vec<RequestId> {
    let (mut backlog, mut served) = (Backlog::default(), Vec::new());
    for (at, (client, xid)) in requests {
        assert!(backlog.push(at, arrival(client, xid)).is_none());
    }
    while let Some(Arrival { request, .. }) = backlog.pop(now) {
        served.push((request.client, request.xid));
    }
    assert!(backlog.is_empty() && backlog.places.is_empty() && backlog.bytes == 0);
    served
}

fn served_at_once(requests: &[RequestId]) -> Vec<RequestId> {
    served(requests.iter().map(|id| (Time::ZERO, *id)), Time::ZERO)
}

#[test]
fn a_copy_takes_the_place_of_the_first_also_with_another_tag() {
    assert_eq!(served_at_once(&[(2, 1), (1, 1), (2, 1)]), [(2, 1), (1, 1)]);
    let [first, copy] = [1, 9].map(|tag| (mark(7), tag << 32 | 1));
    assert_eq!(served_at_once(&[first, (1, 1), copy]), [copy, (1, 1)]);
}

#[test]
fn only_the_next_call_of_a_tagged_client_removes_a_request() {
    for client in [7, mark(7)] {
        let [list, first, query, second] =
            [0, 1, leader_query::xid(1), 2].map(|xid| (client, 9 << 32 | xid));
        let all = [list, first, query, second];
        let expected = if client == 7 {
            &all[..]
        } else {
            &[list, second]
        };
        assert_eq!(served_at_once(&all), expected);
        assert_eq!(served_at_once(&[second, first]), [second, first]);
    }
}

#[test]
fn the_bytes_and_the_age_have_a_limit() {
    let many = Vec::from_iter((0..=MAX_BYTES as u64 / 1024).map(|client| (client, 1)));
    assert!(served_at_once(&many) == many[..many.len() - 1]);
    let later = Time::from_millis(1);
    let requests = [(Time::ZERO, (1, 1)), (later, (2, 1)), (later, (1, 1))];
    assert_eq!(served(requests, later + MAX_AGE), [(2, 1)]);
}
