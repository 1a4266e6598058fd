//! `ServiceTest` on the upgrade and the queries of a typed service.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::typed::{Command, Queryable, State, Typed, encode};
use biglock::{Applied, Time};
use serde::{Deserialize, Serialize};

use super::run;
use biglock_simulator::ServiceTest;

/// Renews this lease, or removes the expired ones.
#[derive(Serialize, Deserialize)]
struct Renew(Option<u8>);

impl Command for Renew {
    type Reply = ();
}

#[derive(Default, Serialize, Deserialize)]
struct Leases(BTreeMap<u8, Time>);

impl State for Leases {
    type Command = Renew;

    fn apply(&mut self, at: Applied, Renew(lease): Renew) {
        self.0.retain(|_, expiry| *expiry > at.time);
        self.0
            .extend(lease.map(|it| (it, at.time + Duration::from_secs(2))));
    }

    fn next_deadline(&self) -> Option<(Time, Renew)> {
        Some((*self.0.values().min()?, Renew(None)))
    }
}

const CORRECT: u8 = 0;
const LOSES_TIMER: u8 = 1;
const QUERY_PANICS: u8 = 2;
const READS_SKIPPED_FIELD: u8 = 3;

#[derive(Serialize, Deserialize)]
struct Next<const VARIANT: u8> {
    leases: Leases,
    #[serde(skip)]
    commands: u64,
}

impl<const VARIANT: u8> From<Leases> for Next<VARIANT> {
    fn from(leases: Leases) -> Self {
        Next {
            leases,
            commands: 0,
        }
    }
}

impl<const VARIANT: u8> State for Next<VARIANT> {
    const VERSION: u16 = 2;
    type Command = Renew;

    fn apply(&mut self, at: Applied, command: Renew) {
        self.commands += 1;
        self.leases.apply(at, command);
    }

    fn next_deadline(&self) -> Option<(Time, Renew)> {
        self.leases
            .next_deadline()
            .filter(|_| VARIANT != LOSES_TIMER)
    }
}

impl<const VARIANT: u8> Queryable for Next<VARIANT> {
    type Query = u8;
    type Answer = bool;

    fn query(&self, lease: u8) -> bool {
        match VARIANT {
            QUERY_PANICS => self.leases.0[&lease] > Time::ZERO,
            READS_SKIPPED_FIELD => self.commands > 0,
            _ => self.leases.0.contains_key(&lease),
        }
    }
}

fn verdict<const VARIANT: u8>() -> String {
    let earlier = || Typed::new(Leases::default());
    let test = ServiceTest::new(
        move || earlier().followed_by::<Next<VARIANT>>(),
        |client| encode(&Renew(Some(client.random.u8(..8)))).unwrap(),
    );
    let test = test.queries(|client| client.random.u8(..8));
    let test = test.upgrade_from(earlier).duration(Duration::from_secs(3));
    run(&test, 1).map_or_else(|failure| failure.message, |_| "passed".into())
}

#[test]
fn mistakes_in_the_timer_and_the_queries_of_a_new_version_are_named() {
    for (verdict, expected) in [
        (verdict::<CORRECT>(), "passed"),
        (verdict::<LOSES_TIMER>(), "the upgrade loses the timer"),
        (verdict::<QUERY_PANICS>(), "the query panicked"),
        (
            verdict::<READS_SKIPPED_FIELD>(),
            "the answers to a query differ",
        ),
    ] {
        assert!(verdict.contains(expected), "{verdict}");
    }
}
