//! The leader proposes a state machine's command when its deadline has come.

mod cluster;
mod stuck;
mod typed;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use biglock::{
    Applied, Bookmark, BoxError, Bytes, LocalNetwork, MemoryStorage, Node, RestoreError,
    StateMachine, Storage, Time, codec,
};
use biglock_doubles::SharedStorage;
use biglock_doubles::watchdog::start_node;

use crate::harness::{TIMEOUT, config, granted, heartbeat, leader_of_three, matched, settle, tick};

const TTL: Duration = Duration::from_secs(3);

/// How a [`Lease`] deviates from a correct state machine in memory.
#[derive(Clone, Copy, Default, PartialEq)]
enum Quirk {
    #[default]
    None,
    /// Its state outlives its node.
    OnDisk,
    /// Names no deadline, so its node fires no timers.
    WithoutTimers,
    NeverExpires,
    HugeCommand,
    EndlessLease,
    Fails,
}

/// One lease, which the command `grant` gives or renews. Clones share the state.
#[derive(Clone, Default)]
struct Lease(Quirk, Arc<Mutex<LeaseState>>);

#[derive(Default)]
struct LeaseState {
    expiry: Option<Time>,
    /// When each of the timer's commands was applied.
    timer_commands: Vec<Time>,
    bookmarks: Vec<Bytes>,
    deadline_calls: usize,
}

impl Lease {
    fn with(quirk: Quirk) -> Lease {
        Lease(quirk, Arc::default())
    }

    fn state(&self) -> MutexGuard<'_, LeaseState> {
        self.1.lock().unwrap()
    }

    fn is_held(&self) -> bool {
        self.state().expiry.is_some()
    }
}

impl StateMachine for Lease {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        let mut state = self.state();
        if command == b"grant" {
            state.expiry = Some(at.time + TTL);
        } else if command == b"expire" {
            state.timer_commands.push(at.time);
            let expires = self.0 != Quirk::NeverExpires;
            state.expiry.take_if(|expiry| expires && *expiry <= at.time);
        }
        Bytes::new()
    }

    fn next_deadline(&mut self) -> Result<Option<(Time, Bytes)>, BoxError> {
        let mut state = self.state();
        state.deadline_calls += 1;
        let Some(expiry) = state.expiry else {
            return Ok(None);
        };
        match self.0 {
            Quirk::WithoutTimers => Ok(None),
            Quirk::HugeCommand => Ok(Some((expiry, vec![0; 100 << 10].into()))),
            Quirk::EndlessLease => Ok(Some((Time::NEVER, "expire".into()))),
            Quirk::Fails => Err("the index of leases is unreadable".into()),
            _ => Ok(Some((expiry, "expire".into()))),
        }
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        let bookmarks = &mut self.state().bookmarks;
        if bookmark.replaces_earlier {
            bookmarks.clear();
        }
        bookmarks.push(bookmark.bytes.clone());
        Ok(())
    }

    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        Ok((self.0 == Quirk::OnDisk).then(|| self.state().bookmarks.clone()))
    }

    fn snapshot(&mut self) -> Bytes {
        codec::encode(&self.state().expiry).into()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.state().expiry = codec::decode(snapshot).unwrap();
        Ok(())
    }
}

/// The only node of a cluster, which has become the leader at one second on its clock.
fn alone(storage: impl Storage + 'static, machine: impl StateMachine + 'static) -> Node {
    let transport = LocalNetwork::new().transport(1);
    let node = start_node(config(1, 1), storage, transport, machine).unwrap();
    tick(&node, 1000);
    node.wait_for_leader(TIMEOUT).unwrap();
    node.read_barrier().unwrap();
    node
}

fn grant(node: &Node) {
    node.propose("grant").unwrap().wait().unwrap();
}

/// Advances the clock between these times, in steps of a third of the heartbeat interval.
fn pass(node: &Node, from: u64, to: u64) {
    (from..=to).step_by(10).for_each(|at| tick(node, at));
}

fn last_index(node: &Node) -> u64 {
    node.status().last_log.index
}

#[test]
fn the_command_runs_at_its_deadline_and_not_before() {
    let lease = Lease::default();
    let boxed: Box<dyn StateMachine> = Box::new(lease.clone());
    let node = alone(MemoryStorage::new(), boxed);
    grant(&node);
    tick(&node, 2000);
    grant(&node);
    tick(&node, 4999);
    assert_eq!(lease.state().timer_commands, []);
    // No heartbeat is due at this time.
    tick(&node, 5000);
    assert!(!lease.is_held());

    let last = last_index(&node);
    pass(&node, 5000, 8000);
    assert_eq!(lease.state().timer_commands, [Time::from_millis(4000)]);
    assert_eq!(last_index(&node), last);
}

#[test]
fn an_idle_leader_appends_nothing_without_a_deadline() {
    for quirk in [Quirk::WithoutTimers, Quirk::EndlessLease] {
        let node = alone(MemoryStorage::new(), Lease::with(quirk));
        grant(&node);
        let last = last_index(&node);
        pass(&node, 1000, 5000);
        assert_eq!(last_index(&node), last);
    }
}

#[test]
fn a_pending_deadline_costs_a_no_op_per_heartbeat_at_first_and_then_one_per_second() {
    let node = alone(MemoryStorage::new(), Lease::default());
    grant(&node);
    let appended = [(1000, 2000), (2000, 3990)].map(|(from, to)| {
        let last = last_index(&node);
        pass(&node, from, to);
        last_index(&node) - last
    });
    assert_eq!(appended, [1000 / 30, 1]);
}

#[test]
fn a_leader_that_cannot_commit_piles_up_no_entries() {
    let bench = leader_of_three(MemoryStorage::new(), Lease::default());
    let _grant = bench.node.propose("grant").unwrap();
    bench.deliver(2, 1, matched(2));
    pass(&bench.node, 300, 6000);
    let (no_op, command) = (1, 1);
    assert_eq!(last_index(&bench.node), 2 + no_op + command);
}

#[test]
fn a_restarted_node_waits_only_for_the_rest_of_the_time() {
    for (quirk, takes_snapshot) in [
        (Quirk::None, false),
        (Quirk::None, true),
        (Quirk::OnDisk, false),
    ] {
        let (storage, mut lease) = (SharedStorage::default(), Lease::with(quirk));
        let node = alone(storage.clone(), lease.clone());
        grant(&node);
        // The leader records the time in a no-op, two seconds after the grant.
        tick(&node, 3000);
        if takes_snapshot {
            node.snapshot().unwrap();
        }
        drop(node);

        if quirk != Quirk::OnDisk {
            lease = Lease::default();
        }
        let node = alone(storage, lease.clone());
        tick(&node, 1999);
        assert!(lease.is_held());
        tick(&node, 2000);
        assert_eq!(lease.state().timer_commands, [Time::ZERO + TTL]);
    }
}

/// In its next term, the old deadline would come too early, because log time has stood still.
#[test]
fn a_leader_that_steps_down_drops_its_deadline() {
    let bench = leader_of_three(MemoryStorage::new(), Lease::default());
    let _grant = bench.node.propose("grant").unwrap();
    bench.deliver(2, 1, matched(2));
    bench.deliver(2, 2, heartbeat());
    bench.tick(2000);
    bench.deliver(2, 3, granted());
    assert!(bench.node.is_leader());
    bench.tick(4000);
    assert_eq!(last_index(&bench.node), 3);
}

#[test]
fn a_failure_to_name_the_deadline_stops_the_node() {
    let node = alone(MemoryStorage::new(), Lease::with(Quirk::Fails));
    node.propose("grant").unwrap().wait().unwrap_err();
    settle(&node);
    let why = node.shutdown().unwrap_err().to_string();
    let expected = "could not name its next deadline after entry 2: the index of leases";
    assert!(why.contains(expected), "{why}");
}
