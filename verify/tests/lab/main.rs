//! The lab suite. [`biglock_verify::simulator::lab`] has the tests and describes how to repeat one.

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

/// With these seeds, a leader outside the healed majority notices its corrupt or hung files late.
#[test]
fn a_majority_keeps_serving_after_a_faulty_leader_steps_down() {
    lab::swarm::a_faulty_minority(7_310_325);
    lab::swarm::two_clusters(7_310_361);
}
