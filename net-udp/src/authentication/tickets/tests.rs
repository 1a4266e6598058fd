use super::*;

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn second(seconds: u64) -> Time {
    Time::from_millis(1000 * seconds)
}

/// Passes a datagram from `a` to `b`, with the questions and answers before it. Returns its
/// header.
fn exchange(now: Time, a: &mut Tickets, b: &mut Tickets) -> Header {
    let mut header = a.outgoing(now, at(2), b"x");
    if header.kind == Kind::Question {
        let admission = b.incoming(now, at(1), header, b"");
        let (answer, number) = admission.answer.unwrap();
        let admission = a.incoming(now, at(2), answer, &number.to_be_bytes());
        assert_eq!(admission.waiting, [(b"x"[..].into(), at(2))]);
        header = a.outgoing(now, at(2), b"x");
    }
    assert_eq!(header.kind, Kind::Datagram);
    assert_eq!(b.incoming(now, at(1), header, b"x"), Admission::default());
    header
}

#[test]
fn each_datagram_is_accepted_once_in_any_order() {
    let (mut a, mut b) = (Tickets::new(1, 0), Tickets::new(2, 0));
    let now = second(0);
    exchange(now, &mut a, &mut b);
    let mut headers: Vec<Header> = (0..200).map(|_| a.outgoing(now, at(2), b"x")).collect();
    fastrand::Rng::with_seed(7).shuffle(&mut headers);
    for header in &headers {
        assert_eq!(b.incoming(now, at(1), *header, b"x"), Admission::default());
    }
    for header in headers {
        assert!(b.incoming(now, at(1), header, b"x").refused);
    }
}

#[test]
fn a_ticket_expires_so_that_old_datagrams_are_refused_although_they_are_forgotten() {
    let (mut a, mut b) = (Tickets::new(1, 0), Tickets::new(2, 0));
    let old = exchange(second(59), &mut a, &mut b);
    exchange(second(60), &mut a, &mut b);
    for time in [61, 119, 120, 1000] {
        assert!(b.incoming(second(time), at(1), old, b"x").refused);
    }
    // Held back instead of replayed.
    let late = a.outgoing(second(61), at(2), b"x");
    assert!(b.incoming(second(300), at(1), late, b"x").refused);
    exchange(second(300), &mut a, &mut b);
}

#[test]
fn datagrams_from_before_a_restart_of_either_side_are_refused() {
    let (mut a, mut b) = (Tickets::new(1, 0), Tickets::new(2, 0));
    let old = exchange(second(1), &mut a, &mut b);
    let mut new_a = Tickets::new(3, 0);
    exchange(second(2), &mut new_a, &mut b);
    assert!(b.incoming(second(2), at(1), old, b"x").refused);

    let mut new_b = Tickets::new(4, 0);
    let admission = new_b.incoming(second(3), at(1), old, b"x");
    assert!(admission.refused);
    // If the datagram was not a replay, this answer brings its sender the new ticket.
    let (answer, number) = admission.answer.unwrap();
    let number = number.to_be_bytes();
    assert!(new_a.incoming(second(3), at(2), answer, &number).refused);
    assert!(!a.incoming(second(3), at(2), answer, &number).refused);
    exchange(second(3), &mut a, &mut new_b);
    assert!(a.incoming(second(3), at(2), answer, &number).refused);
}

#[test]
fn a_replayed_question_changes_nothing() {
    let (mut a, mut b) = (Tickets::new(1, 0), Tickets::new(2, 0));
    let question = a.outgoing(second(0), at(2), b"x");
    for _ in 0..3 {
        assert!(b.incoming(second(0), at(9), question, b"").answer.is_some());
    }
    assert_eq!((b.processes.len(), b.routes.len()), (0, 0));
}

#[test]
fn an_answer_from_another_address_of_the_host_counts() {
    let (mut a, mut b) = (Tickets::new(1, 0), Tickets::new(2, 0));
    let question = a.outgoing(second(0), at(2), b"x");
    let (answer, number) = b.incoming(second(0), at(1), question, b"").answer.unwrap();
    let admission = a.incoming(second(0), at(7), answer, &number.to_be_bytes());
    assert_eq!(admission.waiting, [(b"x"[..].into(), at(2))]);
}

#[test]
fn a_restarted_peer_that_answers_from_another_address_is_reached_by_the_next_attempt() {
    for fragments in [1, 3] {
        let (mut a, now) = (Tickets::new(1, 0), second(0));
        exchange(now, &mut a, &mut Tickets::new(2, 0));
        let mut restarted = Tickets::new(3, 0);
        for stale in a.reserve(now, at(2), fragments).unwrap() {
            let (answer, number) = restarted.incoming(now, at(1), stale, b"x").answer.unwrap();
            a.incoming(now, at(7), answer, &number.to_be_bytes());
        }
        assert_eq!(a.outgoing(now, at(2), b"x").to.process, 3);
    }
}

#[test]
fn many_clients_neither_fill_the_memory_nor_permit_a_replay() {
    let (mut a, mut b) = (Tickets::new(1, 0), Tickets::new(2, 0));
    let old = exchange(second(0), &mut a, &mut b);
    for client in 0..MAX_PEERS as u64 + 10 {
        exchange(second(0), &mut Tickets::new(100 + client, 0), &mut b);
    }
    assert!(b.processes.len() <= MAX_PEERS);
    assert!(b.incoming(second(0), at(1), old, b"x").refused);
}

#[test]
fn a_split_tells_later_tickets_from_earlier_ones_and_changes_no_lifetime() {
    let (mut a, mut b) = (Tickets::new(1, 0), Tickets::new(2, 0));
    exchange(second(59), &mut a, &mut b);
    let [early, late] = [(); 2].map(|()| a.outgoing(second(59), at(2), b"x"));
    for time in [59, 59, 60, 119] {
        assert!(b.split_period(second(time)) > early.to.period);
    }
    assert!(!b.incoming(second(119), at(1), early, b"x").refused);
    assert!(b.incoming(second(120), at(1), late, b"x").refused);
    let split = b.split_period(second(120));
    assert_eq!(exchange(second(120), &mut a, &mut b).to.period, split);
}
