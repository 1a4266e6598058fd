//! Runs the simulator's lab suite under `cargo test`. [`biglock_verify::simulator::lab`] defines
//! the tests, and explains how to replay one.

use biglock_verify::simulator::lab;

macro_rules! tests {
    ($($module:ident { $($name:ident $seeds:literal,)* })*) => {
        $(mod $module {
            $(#[test]
            fn $name() {
                let name = concat!(stringify!($module), "::", stringify!($name));
                super::lab::run_at_chosen_depth(super::lab::find(name).expect("it is in the list"));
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
        super::lab::run_at_chosen_depth(&biglock_verify::labs::UDP_SWARM);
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

/// With this seed, a lagging follower needs three slow snapshot transfers in a row.
#[test]
fn a_follower_catches_up_after_three_snapshot_transfers() {
    lab::holes::snapshots_in_many_chunks(12_850_224);
}

/// With this seed, a node with a slow disk and without ordered succession keeps campaigning, while
/// the other nodes have backed off.
#[test]
fn a_slow_candidate_does_not_keep_a_majority_from_electing_a_leader() {
    lab::swarm::snapshots(12_850_698);
}
