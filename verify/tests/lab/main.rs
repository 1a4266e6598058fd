//! Runs the simulator's lab suite under `cargo test`. [`biglock_verify::simulator::lab`] defines
//! the tests, and explains how to replay one.

use biglock_verify::simulator::lab::seeds::{MAX_FAILURES, Until, run_seeds, run_until};
use biglock_verify::simulator::lab::{self, Test};

macro_rules! tests {
    ($($module:ident { $($name:ident $seeds:literal,)* })*) => {
        $(mod $module {
            $(#[test]
            fn $name() {
                let name = concat!(stringify!($module), "::", stringify!($name));
                super::lab::run(super::lab::find(name).expect("it is in the list"));
            })*
        })*
    };
}

biglock_verify::lab_suite!(tests);

mod udp_swarm {
    use std::collections::BTreeSet;

    use biglock_site::swarm;

    #[test]
    fn any_faults() {
        super::lab::run(&biglock_verify::labs::UDP_SWARM);
    }

    #[test]
    fn a_seed_replays() {
        let first = swarm::run(1);
        assert_eq!(first, swarm::run(1));
    }

    #[test]
    fn goals_are_reached() {
        if !biglock_doubles::sweep::is_full() {
            return;
        }
        let mut reached = BTreeSet::new();
        let has_all = (1..=100).any(|seed| {
            reached.extend(swarm::run(seed).goals);
            reached.len() == swarm::GOALS
        });
        assert!(has_all, "the runs reach only the goals {reached:?}");
    }
}

#[test]
fn a_run_of_many_seeds_reports_those_that_fail() {
    let test = |name, run| Test {
        name,
        run,
        seeds: 1,
    };
    let not_seven = test("not_seven", |seed| assert!(seed != 7, "it is {seed}"));
    let failed = run_seeds(&[&not_seven], 1..=100, 1, || true, || ()).unwrap_err();
    assert_eq!(failed.to_string(), "not_seven failed with seed 7: it is 7");
    run_seeds(&[&not_seven], u64::MAX..=u64::MAX, 2, || true, || ()).unwrap();

    let always = test("always", |_| panic!("on purpose"));
    let (tests, until) = ([&always, &not_seven], Until::AllHaveFailed);
    let ran = run_until(&tests, 1..=100, 1, until, || true, || ());
    assert_eq!(ran.seeds_of(&always).len(), MAX_FAILURES);
    assert_eq!(ran.seeds_of(&not_seven), [7]);
}

#[test]
fn a_majority_keeps_serving_after_a_faulty_leader_steps_down() {
    lab::swarm::a_faulty_leader_steps_down_late();
}

/// With this seed, a leader steps down for hung reads and is re-elected while a follower lags.
#[test]
fn a_follower_catches_up_after_a_transfer_from_a_leader_with_hung_reads() {
    lab::swarm::a_faulty_minority(26_950_083);
}

/// With this seed, a leader outside the healed majority has a slow disk, and steps down during the
/// liveness check.
#[test]
fn a_majority_keeps_serving_after_a_slow_leader_steps_down() {
    lab::swarm::snapshots(882_000_278);
}
