use super::*;

const NOW: Time = Time::ZERO;

fn recipient(port: u16) -> Recipient {
    let (sender, own) = (([127, 0, 0, 1], port).into(), None);
    let (request, to) = ((1, 0), Origin { sender, own });
    Recipient { request, to }
}

fn digest(answer: &'static str) -> AnswerDigest {
    AnswerDigest::of(&answer.into())
}

fn query(number: usize, length: usize) -> Bytes {
    let mut query = vec![0; length];
    query[..8].copy_from_slice(&(number as u64).to_be_bytes());
    query.into()
}

fn remembered(watches: &mut Watches, now: Time) -> usize {
    let all = watches.queries_after(now, None, usize::MAX);
    all.map_or(0, |all| all.len())
}

#[test]
fn watches_beyond_either_limit_are_not_remembered_and_cause_one_warning() {
    for (length, limit) in [(8, 65_536), (16 << 10, 1024)] {
        let mut watches = Watches::default();
        for number in 0..limit {
            watches.add(NOW, 1, &query(number, length), digest("a"));
        }
        // A renewal needs no room.
        watches.add(NOW, 1, &query(0, length), digest("a"));
        assert!(!watches.take_warning());
        for is_first in [true, false] {
            watches.add(NOW, 1, &query(limit, length), digest("a"));
            assert_eq!(watches.take_warning(), is_first);
        }
        assert_eq!(remembered(&mut watches, NOW), limit);

        // Both a notice and the end of their lifetime make room.
        let first = query(0, length);
        watches.take(&[(first.clone(), QueryId::of(&first))]);
        watches.add(NOW, 1, &query(limit, length), digest("a"));
        assert_eq!(remembered(&mut watches, NOW), limit);
        watches.add(NOW + LIFETIME, 1, &first, digest("a"));
        assert_eq!(remembered(&mut watches, NOW + LIFETIME), 1);
    }
}

#[test]
fn the_listeners_of_one_query_count_towards_the_limits() {
    let (mut watches, query) = (Watches::default(), query(0, 8));
    for listener in 0..=MAX_WATCHES as u64 {
        let is_stored = watches.listen(NOW, listener, recipient(1));
        assert_eq!(is_stored, listener < MAX_WATCHES as u64);
        watches.add(NOW, listener, &query, digest("a"));
    }
    assert_eq!((watches.count, watches.take_warning()), (MAX_WATCHES, true));
    let notices = watches.take(&[(query.clone(), QueryId::of(&query))]);
    assert_eq!((notices.len(), watches.count), (MAX_WATCHES, 0));
}

/// The first listener has answer A, and the second has B. Whichever the next pass finds, one of
/// them is out of date.
#[test]
fn listeners_with_different_answers_have_no_known_one() {
    let (mut watches, query) = (Watches::default(), query(0, 8));
    for (listener, answer, known) in [(1, "A", Some("A")), (2, "B", None), (3, "A", None)] {
        watches.add(NOW, listener, &query, digest(answer));
        let expected = vec![(query.clone(), known.map(digest))];
        assert_eq!(watches.queries_after(NOW, None, 1), Some(expected));
    }
}

#[test]
fn a_listener_is_new_at_another_address_or_after_its_lifetime() {
    let mut watches = Watches::default();
    let steps = [(NOW, 1), (NOW, 1), (NOW, 2), (NOW + LIFETIME, 2)];
    let are_new = steps.map(|(now, port)| watches.listen(now, 1, recipient(port)));
    assert_eq!(are_new, [true, false, true, true]);
}
