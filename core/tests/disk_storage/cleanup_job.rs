//! A cleanup job deletes files on all members of a running cluster.

mod member;

use std::time::Duration;

use biglock::kv::Command;
use biglock::{LocalNetwork, Stopped};
use biglock_doubles::data_dir::WRITES;
use biglock_doubles::disk::{Directory, FakeDisk};
use biglock_doubles::manual_time::{settle_cluster, tick};

use member::{MAX_TIMEOUT_MS, Member};

const VALUE: [u8; 700] = [b'v'; 700];

struct Cluster {
    /// The first member is the leader.
    members: Vec<Member>,
    /// The milliseconds since the leader's election.
    elapsed: u64,
    /// The number of acknowledged writes. Their keys are numbered from 0.
    writes: usize,
}

impl Cluster {
    fn start(disks: impl Iterator<Item = FakeDisk>, writes: usize) -> Cluster {
        let network = LocalNetwork::new();
        let start = |(id, disk)| Member::start(&network, id, disk);
        let mut cluster = Cluster {
            members: (1..).zip(disks).map(start).collect(),
            elapsed: 0,
            writes,
        };
        // Allow for the election and the registration of the directories.
        (0..4).for_each(|_| cluster.pass_second());
        cluster
    }

    /// A cluster in which each member has several segments and a `log.next`.
    fn used(has_snapshot: bool) -> Cluster {
        let mut cluster = Cluster::start((1..=3).map(|id| FakeDisk::with_seed(id << 32)), 0);
        if has_snapshot {
            cluster.write_through_rotations(1);
            cluster.write_and_snapshot();
        }
        cluster.write_through_rotations(2);
        cluster.write_until(|_, member| member.disk.file("log.next").is_some());
        cluster.write();
        cluster
    }

    fn advance_clocks(&mut self, millis: u64) {
        self.elapsed += millis;
        for member in self.members.iter().rev() {
            tick(&member.node, member.clock_at_election() + self.elapsed);
        }
    }

    /// Lets the leader send a heartbeat, and each member check its files.
    fn pass_second(&mut self) {
        self.advance_clocks(1000);
        self.settle();
    }

    fn settle(&mut self) {
        for member in &self.members {
            member
                .node
                .wait_for_applied(0, Duration::ZERO)
                .expect("the node runs");
        }
        settle_cluster(self.members.iter().map(|member| &member.node));
        self.members.iter_mut().for_each(Member::update_ages);
    }

    fn write(&mut self) {
        let put = Command::put(self.writes.to_string(), VALUE.to_vec());
        self.members[0].node.propose(put).unwrap().wait().unwrap();
        self.writes += 1;
        self.settle();
    }

    fn write_until(&mut self, is_done: impl Fn(usize, &Member) -> bool) {
        for _ in 0..50 {
            if (0..).zip(&self.members).all(|(at, one)| is_done(at, one)) {
                return;
            }
            self.write();
        }
        panic!("the writes do not have the expected effect");
    }

    fn write_through_rotations(&mut self, rotations: usize) {
        for _ in 0..rotations {
            let before = Vec::from_iter(self.members.iter().map(Member::newest_segment));
            self.write_until(|at, member| member.newest_segment() > before[at]);
        }
    }

    fn write_and_snapshot(&mut self) {
        self.write();
        self.pass_second();
        for member in &self.members {
            member.node.snapshot().unwrap();
        }
        self.pass_second();
    }

    /// Starts a second cluster from what a power failure would leave of this one.
    fn assert_a_restart_has_all_data(&self) {
        let disks = self.members.iter().map(Member::after_power_failure);
        for member in Cluster::start(disks, self.writes).members {
            for key in 0..self.writes {
                let found = member.state.get(&key.to_string());
                assert!(found.is_some_and(|found| *found == VALUE), "key {key}");
            }
        }
    }

    fn assert_all_exit(&mut self) {
        self.advance_clocks(1000);
        // The leader first tries to transfer its leadership.
        self.advance_clocks(MAX_TIMEOUT_MS);
        for member in &self.members {
            let why = member.node.wait_until_stopped();
            let is_listed = why.to_string().contains("deleted, moved or replaced");
            assert!(matches!(why, Stopped::Storage(_)) && is_listed, "{why}");
        }
    }
}

/// Deletes each file, and each set of the oldest files, in a cluster of its own.
fn delete_in_turn(has_snapshot: bool, checks_before_writes: bool) {
    let files = Cluster::used(has_snapshot).members[0].files_by_age();
    let has = |prefix| files.iter().any(|name| name.starts_with(prefix));
    assert!(has("log.next") && has("identity"), "{files:?}");
    assert_eq!(has("snapshot"), has_snapshot, "{files:?}");
    let single = (1..files.len()).map(|rank| rank..rank + 1);
    for ranks in single.chain((1..=files.len()).map(|count| 0..count)) {
        let (mut cluster, mut must_exit) = (Cluster::used(has_snapshot), false);
        for member in &cluster.members {
            let deleted = &member.files_by_age()[ranks.clone()];
            println!("deleting {deleted:?}");
            for name in deleted {
                member.disk.remove(name).unwrap();
                must_exit |= name == WRITES;
            }
            member.disk.sync().unwrap();
        }
        if must_exit {
            cluster.assert_all_exit();
            continue;
        }
        if checks_before_writes {
            cluster.pass_second();
        }
        cluster.write_through_rotations(2);
        cluster.pass_second();
        cluster.pass_second();
        assert!(!cluster.members.iter().any(Member::warns), "no all-clear");
        cluster.assert_a_restart_has_all_data();
    }
}

#[test]
fn the_data_survives_deletions_before_the_first_snapshot() {
    delete_in_turn(false, true);
}

#[test]
fn the_data_survives_deletions_after_a_snapshot() {
    delete_in_turn(true, true);
}

#[test]
fn the_data_survives_if_the_log_rotates_before_the_next_check() {
    delete_in_turn(false, false);
    delete_in_turn(true, false);
}
