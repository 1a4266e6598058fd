use super::*;
use crate::Payload;

/// Entries of growing size, in runs of several lengths.
fn log() -> Log {
    let entry = |size: usize| Entry {
        term: Term(1),
        time: Time::ZERO,
        payload: Payload::Command(vec![0; size].into()),
    };
    let mut log = Log::after(Position::default(), Time::ZERO);
    log.append((1..=9).map(entry).collect());
    log.push(entry(10));
    // A shared run gets no further entries.
    let _shared = log.share(10, usize::MAX);
    log.push(entry(11));
    log.append((12..=30).map(entry).collect());
    log.compact_to(3);
    log
}

#[test]
fn sizes_of_any_part_of_the_log() {
    let log = log();
    for after in 0..=31 {
        for last in 0..=32 {
            let part = log.iter().filter(|(i, _)| (after + 1..=last).contains(i));
            let size: usize = part.map(|(_, entry)| entry.size()).sum();
            assert_eq!(log.bytes_between(after, last), size, "({after}, {last}]");
        }
    }
    assert_eq!(log.bytes_until(u64::MAX - 1), log.bytes());
}
