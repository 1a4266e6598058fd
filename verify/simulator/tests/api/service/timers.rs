//! `ServiceTest` on a service with timers.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use biglock::{Applied, BoxError, RestoreError, StateMachine, Time, codec};
use bytes::Bytes;

use super::run;
use biglock_simulator::ServiceTest;

const EXPIRE: &[u8] = b"expire";

#[derive(Clone, Copy, PartialEq)]
enum Variant {
    Correct,
    /// Correct, but each expiry sets a new deadline, so the log never stops growing.
    Ticks,
    StaysDue,
    /// Does not rebuild its cached deadline from a snapshot.
    ForgetsTheDeadline,
    FailsToNameIt,
}

/// Leases that only the timer's command removes. Any other command grants the lease that it names.
struct Leases {
    variant: Variant,
    expiries: BTreeMap<u8, Time>,
    earliest: Option<Time>,
    expired: usize,
}

impl StateMachine for Leases {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        if command == EXPIRE {
            let expired = self.expiries.extract_if(.., |_, expiry| *expiry <= at.time);
            let limit = if self.variant == Variant::StaysDue {
                0
            } else {
                usize::MAX
            };
            self.expired += expired.take(limit).count();
            if self.variant == Variant::Ticks {
                self.expiries.insert(0, at.time + Duration::from_nanos(1));
            }
        } else {
            let expiry = at.time + Duration::from_millis(200);
            self.expiries.insert(command[0], expiry);
        }
        self.earliest = self.expiries.values().min().copied();
        Bytes::new()
    }

    fn next_deadline(&mut self) -> Result<Option<(Time, Bytes)>, BoxError> {
        match self.variant {
            Variant::FailsToNameIt => Err("no index".into()),
            _ => Ok(self.earliest.map(|time| (time, EXPIRE.into()))),
        }
    }

    fn snapshot(&mut self) -> Bytes {
        codec::encode(&(&self.expiries, self.expired)).into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        (self.expiries, self.expired) = codec::decode(snapshot).unwrap();
        if self.variant != Variant::ForgetsTheDeadline {
            self.earliest = self.expiries.values().min().copied();
        }
        Ok(())
    }
}

fn test_of(variant: Variant) -> ServiceTest<Leases> {
    let new = move || Leases {
        variant,
        expiries: BTreeMap::new(),
        earliest: None,
        expired: 0,
    };
    ServiceTest::new(new, |client| vec![client.random.u8(b'a'..=b'z')])
        .duration(Duration::from_secs(4))
}

#[test]
fn timers_run_under_faults() {
    for seed in 1..=3 {
        let expired = Rc::new(Cell::new(0));
        let seen = expired.clone();
        let note = move |leases: &Leases| seen.set(leases.expired.max(seen.get()));
        run(&test_of(Variant::Correct).invariant(note), seed).unwrap();
        assert!(expired.get() > 10, "only {expired:?} leases have expired");
    }
}

/// With five nodes, there is often no moment at which all of them have applied the whole log.
#[test]
fn a_cluster_recovers_although_its_log_keeps_growing() {
    let test = test_of(Variant::Ticks).nodes(5);
    let test = test.duration(Duration::from_secs(1));
    for seed in 1..=10 {
        run(&test, seed).unwrap();
    }
}

#[test]
fn a_report_lists_the_commands_of_timers() {
    let test = test_of(Variant::Correct).invariant(|leases| assert_eq!(leases.expired, 0));
    let failure = run(&test, 1).unwrap_err();
    assert!(failure.message.ends_with(r#""expire" -> """#), "{failure}");
}

#[test]
fn mistakes_with_timers_are_named() {
    for (variant, mistake) in [
        (Variant::ForgetsTheDeadline, "`restore` does not set it"),
        (Variant::StaysDue, "the timer stays due"),
        (Variant::FailsToNameIt, "could not name its next deadline"),
    ] {
        let failure = run(&test_of(variant), 1).unwrap_err();
        assert!(failure.message.contains(mistake), "{failure}");
    }
}
