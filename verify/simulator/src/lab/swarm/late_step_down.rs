//! Scripts the one situation in which [the liveness check](super::progress) starts over. It is too
//! rare for a sample of random runs.

use biglock::NodeId;
use biglock::raft::Change;

use super::majority::Majority;
use super::{Focus, HEARTBEAT, Swarm};
use crate::Disk;
use crate::callers::Call;
use crate::features::Features;
use crate::goals::Reached;

/// A leader outside the healed majority notices its corrupt or hung files late. It serves a write
/// and then steps down, so the progress check must start over and pass. Any seed will do.
#[doc(hidden)]
pub fn a_faulty_leader_steps_down_late() {
    for seed in 0..10 {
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

    /// Adds an empty learner, for which the leader must read its files. The link to the learner is
    /// slow, so the leader can serve a write before it finds out what the learner needs.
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
