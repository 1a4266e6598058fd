//! Tests that `ServiceTest` diagnoses common mistakes, passes a correct service, and reproduces a
//! run from its seed.

mod locks;
mod timers;
mod typed;

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use biglock::StateMachine;
use biglock_simulator::{Failure, ServiceTest, Summary};

use self::locks::{ACQUIRE, EVICT, Locks, RELEASE, SECONDS, Variant, workload};

fn test_of(variant: Variant) -> ServiceTest<Locks> {
    ServiceTest::new(move || Locks::new(variant), workload).duration(Duration::from_secs(2))
}

/// Adds a sequential model in which a lock is granted if and only if it is free.
fn with_model(test: ServiceTest<Locks>) -> ServiceTest<Locks> {
    test.model(BTreeSet::new(), |held, command, reply| {
        match command[0] {
            ACQUIRE => return held.insert(command[1]) != reply.is_empty(),
            RELEASE => drop(held.remove(&command[1])),
            _ => drop(held.pop_first()),
        }
        reply.is_empty()
    })
}

/// Runs one seed. Before the final replay, advances the fake clock `SECONDS` instead of waiting for
/// the real clock.
fn run<M: StateMachine + 'static>(test: &ServiceTest<M>, seed: u64) -> Result<Summary, Failure> {
    let summaries = test.run_seeds(seed..=seed, |_| SECONDS.set(SECONDS.get() + 1));
    summaries.map(|mut all| all.remove(0))
}

#[track_caller]
fn assert_names(test: &ServiceTest<Locks>, mistake: &str) -> Failure {
    let failure = run(test, 1).expect_err("the service has a mistake");
    let first = failure.message.lines().next().unwrap();
    assert!(first.contains(mistake), "{failure}");
    failure
}

#[test]
fn mistakes_of_a_state_machine_are_named() {
    use Variant::*;
    for (variant, mistake) in [
        (EvictsInHashOrder, "depend on hash order"),
        (NotesInHashOrder, "depend on hash order"),
        (RepliesWithTheClock, "on the clock"),
        // This variant never puts the time in a reply, and its clock stands still during the run.
        // So only the final replay in a later second can catch it.
        (StoresTheSecond, "`apply` depends on the clock"),
        (OmitsTheToken, "snapshot omits a field"),
        (KeepsOldLocks, "`restore` keeps old state"),
        (SharesTheFrozenState, "`freeze` changes with later commands"),
        (DrainsForASnapshot, "changes the state"),
        (RefusesSnapshots, "cannot read"),
        (Panics, ": too many"),
    ] {
        assert_names(&test_of(variant), mistake);
    }
    let long = ServiceTest::new(|| Locks::new(Correct), |_| vec![EVICT; 2 << 20]);
    assert_names(&long, "a command of 2097152 bytes");
}

#[test]
fn a_field_in_no_reply_and_no_snapshot_needs_a_comparison() {
    let test = test_of(Variant::OmitsTheEvictions);
    run(&test, 1).unwrap();
    let test = test.same_state(|a, b| a.state() == b.state());
    assert_names(&test, "snapshot omits a field");
}

#[test]
fn a_reply_that_the_model_rejects_is_drawn() {
    let test = with_model(test_of(Variant::GrantsTwice));
    let test = test.describe(|command, reply| format!("{} gets {reply:?}", command.escape_ascii()));
    let failure = assert_names(&test, "not linearizable");
    let marked = |line: &str| line.contains(" +") && line.ends_with("]  <-");
    assert!(failure.message.lines().any(marked), "{failure}");
}

#[test]
fn a_failure_has_the_seed_the_last_events_and_the_last_commands() {
    let test = test_of(Variant::Correct);
    let test = test.invariant(|locks| assert!(locks.state().held.len() < 5, "five are held"));
    let failure = run(&test, 7).unwrap_err();
    let text = failure.to_string();
    let mut rest = text.as_str();
    for part in [
        "seed 7",
        "server 1",
        "commits up to",
        "=== at the end ===",
        "FAILED: the invariant fails after entry",
        "five are held",
        "The last commands",
        "BIGLOCK_SEED=7 cargo test",
    ] {
        let at = rest.find(part);
        rest = &rest[at.unwrap_or_else(|| panic!("no {part:?} in its place:\n{text}"))..];
    }
    assert_eq!(run(&test, 7), Err(failure));
}

#[test]
fn a_correct_service_passes_although_its_snapshots_differ() {
    for (variant, nodes) in [(Variant::Correct, 1), (Variant::CorrectWithSalt, 5)] {
        run(&with_model(test_of(variant)).nodes(nodes), nodes).unwrap();
    }
}

#[test]
fn a_seed_gives_one_history_in_every_process() {
    const IS_CHILD: &str = "BIGLOCK_PRINTS_SUMMARY";
    let test = with_model(test_of(Variant::Correct)).duration(Duration::from_secs(8));
    let summary = run(&test, 3).unwrap();
    if std::env::var_os(IS_CHILD).is_some() {
        return println!("{summary:?}");
    }
    let faults = [summary.partitions, summary.crashes, summary.restores];
    assert!(!faults.contains(&0), "{summary:?}");
    assert!(summary.member_changes > 0 && summary.commands > 100);

    let output = Command::new(std::env::current_exe().unwrap())
        .args(["a_seed_gives_one_history_in_every_process", "--nocapture"])
        .env(IS_CHILD, "1")
        .output();
    let printed = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(printed.contains(&format!("{summary:?}")), "{printed}");

    let short = |seed| run(&test_of(Variant::Correct), seed).unwrap().fingerprint;
    assert_eq!(short(1), short(1));
    assert_ne!(short(1), short(2));
}
