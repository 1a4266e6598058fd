//! Keeps the names of removed test scenarios working. Each name now runs a randomised (swarm) test
//! that covers the removed scenario's faults and properties.

/// Generates a function for each retired test `$name` that runs the swarm test `$now`. Also
/// generates `RETIRED`, which lists the test as `$prefix::$name`.
macro_rules! retired {
    ($($module:ident as $prefix:ident { $($now:ident: $($name:ident),+;)* })*) => {
        $(#[doc(hidden)]
        pub mod $module {
            $($(#[doc = concat!("Retired: runs `swarm::", stringify!($now), "`.")]
            pub fn $name(seed: u64) {
                crate::lab::swarm::$now(seed);
            })+)*
        })*

        /// Maps each retired test's name to the name of the swarm test that replaces it.
        pub const RETIRED: &[(&str, &str)] = &[$($($((
            concat!(stringify!($prefix), "::", stringify!($name)),
            concat!("swarm::", stringify!($now)),
        ),)+)*)*];
    };
}

retired! {
    disk_faults as holes {
        states_on_disk: crashes_in_the_middle_of_writes, slow_disks;
        any_faults: a_followers_disk_stalls, disks_stall, a_write_fails, instant_disks;
    }
    network_faults as holes {
        any_faults: one_way_cuts, a_deaf_leader_gives_up, a_deaf_follower_disturbs_nobody;
    }
    mixed_faults as holes {
        any_faults: one_and_two, even_sizes, no_call_hangs, sessions_expire, everything_at_once,
            shut_down_in_every_state;
        safety_holds_under_random_schedules: clocks_drift;
    }
    lagging as lagging {
        any_faults: a_follower_is_full, all_are_slow;
    }
    liveness as liveness {
        any_faults: a_busy_disk_is_not_stuck;
        safety_holds_under_random_schedules: a_deaf_candidate_keeps_nobody_quiet,
            a_candidate_that_is_behind_keeps_nobody_quiet;
    }
    members as members {
        replacements: grow_and_shrink, changes_among_faults, the_leader_removes_itself,
            a_removed_server_disturbs_nobody, learners_decide_nothing;
        safety_holds_under_random_schedules: one_change_at_a_time, two_leaders_begin_a_change;
        leases: transfer, transfer_among_faults, proposals_around_a_transfer,
            a_transfer_to_nobody_is_given_up;
    }
    reads as reads {
        any_faults: read_index, read_index_unreliable, followers_under_partition,
            reads_write_nothing;
        leases: lease, lease_unreliable, a_leader_that_is_cut_off;
    }
    succession as succession {
        any_faults: clients_depose_no_leader;
    }
    fencing as fencing {
        any_faults: deposed_leaders;
        leases: no_token_by_lease;
    }
}
