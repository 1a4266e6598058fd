//! A deadline that stays due. The test's thread runs the node's threads, so it sees their log.

use std::sync::Arc;
use std::time::Duration;

use biglock::node::{NodeState, NodeThreads};
use biglock::typed::{self, Command, State, Typed};
use biglock::{Applied, Bytes, MemoryStorage, Node, Outside, StateMachine, Time};
use serde::{Deserialize, Serialize};

use super::{Lease, Quirk};
use crate::harness::{Wire, config};
use crate::log::Lines;

/// The only node of a cluster, which has granted the lease at one second on its clock.
struct Stepped {
    threads: Arc<NodeThreads>,
    node: Node,
    millis: u64,
    is_apply_blocked: bool,
}

impl Stepped {
    fn with_lease(lease: &Lease) -> Stepped {
        Stepped::after_command(lease.clone(), "grant".into())
    }

    fn after_command(machine: impl StateMachine + 'static, command: Bytes) -> Stepped {
        let (storage, wire) = (MemoryStorage::new(), Wire::new().0);
        let threads = Node::assemble(config(1, 1), storage, wire, machine, None).unwrap();
        let outside = &mut Outside::claim("election");
        threads.monitor().tick(outside, Time::from_millis(1000));
        let mut ballot = threads.election_iteration(outside, None).unwrap();
        while ballot.is_some() {
            ballot = threads.election_iteration(outside, ballot).unwrap();
        }
        let node = Node::over(threads.clone());
        let _grant = node.propose(command).unwrap();
        threads.apply_iteration(outside).unwrap();
        Stepped {
            threads,
            node,
            millis: 1000,
            is_apply_blocked: false,
        }
    }

    /// Advances the clock in steps of a millisecond, and returns the warnings about the timer.
    fn pass_until(&mut self, end: u64) -> Vec<String> {
        let (threads, outside) = (&self.threads, &mut Outside::claim("test"));
        let mut lines = Lines::of(|| {
            for now in (self.millis..=end).map(Time::from_millis) {
                threads.monitor().tick(outside, now);
                if self.has(|state| state.tick_due().is_some_and(|due| due <= now)) {
                    threads.leader_iteration(outside).unwrap();
                }
                let is_due_again = self.has(|state| state.tick_due() <= Some(now));
                assert!(!is_due_again, "the leader thread spins");
                if !self.is_apply_blocked && self.has(NodeState::has_apply_work) {
                    threads.apply_iteration(outside).unwrap();
                }
            }
        });
        self.millis = end;
        lines.retain(|line| line.contains("deadline stays due"));
        lines
    }

    fn has(&self, condition: impl FnOnce(&NodeState) -> bool) -> bool {
        let (monitor, outside) = (self.threads.monitor(), &mut Outside::caller());
        monitor.enter(outside, "inspect", |state| condition(state))
    }
}

#[test]
fn a_deadline_that_stays_due_gets_one_command_per_heartbeat_and_one_warning() {
    let lease = Lease::with(Quirk::NeverExpires);
    let mut node = Stepped::with_lease(&lease);
    assert_eq!(node.pass_until(4900), [""; 0]);
    let [warning] = node.pass_until(7000).try_into().unwrap();
    assert!(warning.contains("make `apply` remove"), "{warning}");

    let times = (3000..=6000).step_by(30).map(Time::from_millis);
    assert_eq!(lease.state().timer_commands, Vec::from_iter(times));
}

#[test]
fn a_refused_command_causes_one_warning_with_the_reason() {
    let lease = Lease::with(Quirk::HugeCommand);
    let [warning] = Stepped::with_lease(&lease)
        .pass_until(7000)
        .try_into()
        .unwrap();
    assert!(
        warning.contains("is refused") && warning.contains("102400"),
        "{warning}"
    );
    assert_eq!(lease.state().timer_commands, []);
}

#[test]
fn a_command_that_cannot_be_encoded_causes_one_warning_and_stops_nothing() {
    #[derive(Serialize, Deserialize)]
    struct Expire(
        #[serde(skip_serializing_if = "Option::is_none")] Option<u8>,
        u8,
    );

    impl Command for Expire {
        type Reply = ();
    }

    #[derive(Serialize, Deserialize)]
    struct Alarm;

    impl State for Alarm {
        type Command = Expire;

        fn apply(&mut self, _: Applied, _: Expire) {}

        fn next_deadline(&self) -> Option<(Time, Expire)> {
            Some((Time::ZERO, Expire(None, 9)))
        }
    }

    let command = typed::encode(&Expire(Some(1), 9)).unwrap();
    let mut node = Stepped::after_command(Typed::new(Alarm), command.clone());
    let [warning] = node.pass_until(7000).try_into().unwrap();
    assert!(warning.contains("does not survive encoding"), "{warning}");
    assert!(node.node.propose(command).is_ok());
}

#[test]
fn a_refused_command_is_retried() {
    let lease = Lease::default();
    let mut node = Stepped::with_lease(&lease);
    node.pass_until(3990);
    node.is_apply_blocked = true;
    // Fill the leader's backlog, until not even an empty command fits.
    for length in [60_000, 1000, 0] {
        let command = Bytes::from(vec![0; length]);
        let mut attempts = (0..100_000).map(|_| node.node.propose(command.clone()));
        assert!(attempts.any(|proposal| proposal.is_err()));
    }
    let last = node.node.status().last_log;
    node.pass_until(4100);
    assert_eq!(node.node.status().last_log, last);

    node.is_apply_blocked = false;
    assert_eq!(node.pass_until(6000), [""; 0]);
    assert!(!lease.is_held());
}

#[test]
fn only_one_command_is_in_flight() {
    let lease = Lease::default();
    let mut node = Stepped::with_lease(&lease);
    node.is_apply_blocked = true;
    node.pass_until(7000);
    node.is_apply_blocked = false;
    assert_eq!(node.pass_until(7100), [""; 0]);
    assert_eq!(lease.state().timer_commands, [Time::from_millis(3000)]);
}

#[test]
fn deadlines_that_are_met_cause_no_warning() {
    let lease = Lease::default();
    let mut node = Stepped::with_lease(&lease);
    assert_eq!(node.pass_until(4000), [""; 0]);
    let _grant = node.node.propose("grant").unwrap();
    assert_eq!(node.pass_until(7000), [""; 0]);
    let times = [3, 6].map(|seconds| Time::ZERO + Duration::from_secs(seconds));
    assert_eq!(lease.state().timer_commands, times);
}
