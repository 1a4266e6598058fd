//! A scripted test of the only case in which [the liveness check](super::progress) is retried: a
//! faulty leader steps down during the check. Random runs reach this case too rarely.

use std::time::Duration;

use biglock::NodeId;
use biglock::raft::Change;
use biglock_doubles::sweep;

use super::majority::Majority;
use super::{Focus, HEARTBEAT, Swarm};
use crate::Disk;
use crate::callers::Call;
use crate::features::Features;
use crate::goals::Reached;

/// A leader with corrupt or hung files serves a write, and only then notices the fault and steps
/// down. The liveness check, which relies on the other nodes as its healthy majority, must start
/// over and pass. This must work with any seed.
#[doc(hidden)]
pub fn a_faulty_leader_steps_down_late() {
    // A slow leader is excused only if all healed nodes are faster.
    for healed in [&[2, 3][..], &[], &[2], &[1], &[1, 2, 3]] {
        let mut swarm = Swarm::new(0, Focus::Disks);
        swarm.slow_down_disks();
        for &id in healed {
            swarm.speed_up_disk(NodeId(id), Duration::ZERO);
        }
        swarm.sim.crash(NodeId(1));
        let is_excused = swarm.steps_down_for_its_disk(NodeId(1), &[2, 3].map(NodeId).into());
        assert_eq!(is_excused, healed == [2, 3], "{healed:?} are fast");
    }
    for seed in 0..if sweep::is_full() { 10 } else { 1 } {
        for hangs in [false, true] {
            let mut swarm = Swarm::with_checked_files(seed);
            let leader = swarm.recover();
            let majority: Majority = swarm.members().ids().filter(|&id| id != leader).collect();
            swarm.add_distant_learner(leader);
            if hangs {
                swarm.hang_files(leader);
            } else {
                swarm.sim.disk(leader).damage_up_to(u64::MAX, u64::MAX);
            }
            let first_attempt = swarm.check_calls(&majority, None);
            swarm.conclude_progress(first_attempt, &majority);
            let reached = swarm.sim.context.reached;
            assert!(
                reached.contains(Reached::SecondProgressCheck),
                "with seed {seed}, the progress check does not start over"
            );
        }
    }
}

impl Swarm {
    /// A cluster whose nodes all have snapshot files, and check them once a second.
    fn with_checked_files(seed: u64) -> Swarm {
        let mut swarm = Swarm::new(seed, Focus::Disks);
        for id in swarm.ids() {
            swarm.sim.crash(id);
            swarm.replace_disk(id, Disk::default().with_files());
            swarm.machine(id).features = Features {
                checks_files: true,
                log_memory: Some(100),
                ..Features::default()
            };
            swarm.sim.start(id);
        }
        swarm
    }

    /// Adds a learner with an empty log, so that the leader must read its files to bring the
    /// learner up to date. A slow link to the learner delays that read until the leader has served
    /// a write.
    fn add_distant_learner(&mut self, leader: NodeId) {
        (0..2).for_each(|_| self.commit_everywhere(leader));
        self.sim.context.checks.is_calm = false;
        let id = self.sim.ids().max().expect("there is a spare node");
        let mut link = self.sim.network().weather.clone();
        link.delay = HEARTBEAT * 2..HEARTBEAT * 3;
        self.sim.network().local_weather.insert((leader, id), link);
        self.start(id);
        let address = String::new();
        self.call(leader, Call::Change(Change::AddLearner { id, address }));
    }
}
