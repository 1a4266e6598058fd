//! Swarm tests: each seed chooses the settings and features of the nodes, with small limits, and a
//! subset of the faults. The general properties of the simulator judge every step. When the faults
//! end, the cluster must recover and serve every kind of call.

mod faults;
mod load;
mod minority;
mod recovery;
mod setup;

use std::ops::Range;
use std::time::Duration;

use biglock::NodeId;
use biglock::raft::{Raft, StorageId};

use self::setup::Shared;
use crate::simulator::goals::Goals;
use crate::simulator::machine::Machine;
use crate::simulator::{Event, Sim};

/// The number of seeds of most swarm tests in the [default sample](super::default_sample).
pub(super) const SEEDS: u64 = 90;

const HEARTBEAT: Duration = Duration::from_millis(20);

/// The longest election timeout of all nodes.
const TIMEOUT: Duration = Duration::from_millis(240);

/// What a run has more of.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Focus {
    Nothing,
    Leases,
    Snapshots,
    Replacements,
    TwoClusters,
    StatesOnDisk,
    Disks,
}

/// Any settings and faults.
pub fn any_faults(seed: u64) {
    run(seed, Focus::Nothing);
}

/// Nodes with and without leases, whose timeouts differ and change with restarts.
pub fn leases(seed: u64) {
    run(seed, Focus::Leases);
}

/// Frequent snapshots of many pieces, and slow files.
pub fn snapshots(seed: u64) {
    run(seed, Focus::Snapshots);
}

/// Members leave, and return with empty folders, while others lag.
pub fn replacements(seed: u64) {
    run(seed, Focus::Replacements);
}

/// Most nodes keep their state on disk, and resume there. A restart may undo its last batches.
pub fn states_on_disk(seed: u64) {
    run(seed, Focus::StatesOnDisk);
}

/// The messages of a second cluster arrive, as if its nodes had wrong addresses.
pub fn two_clusters(seed: u64) {
    run(seed, Focus::TwoClusters);
}

/// Disks are damaged, hang or lose their folder, and machines are off. At first that hits any
/// number of nodes. Then it hits a minority, and the others must serve before anything is repaired.
pub fn a_faulty_minority(seed: u64) {
    let mut swarm = Swarm::new(seed, Focus::Disks);
    swarm.add_clients();
    swarm.cause_faults(15);
    for _ in 0..2 {
        swarm.recover();
        swarm.serve_with_faulty_minority();
    }
    let leader = swarm.recover();
    swarm.check_service(leader);
}

/// The swarm tests reach all goals with as many seeds as the default sample has, from this one on.
pub fn goals_are_reached(seed: u64) {
    let mut reached = run(seed, Focus::TwoClusters);
    for seed in (0..SEEDS).map(|more| seed.wrapping_add(more)) {
        for focus in [Focus::Snapshots, Focus::Replacements, Focus::Leases] {
            reached.add(run(seed, focus));
            if reached.missing().is_empty() {
                return;
            }
        }
    }
    panic!("no run reaches the goals {:?}", reached.missing());
}

/// A follower restarts with an old copy of its folder. The leader marks the folder as lost.
pub fn an_old_copy_is_expelled(seed: u64) {
    let mut swarm = Swarm::new(seed, Focus::TwoClusters);
    let leader = swarm.recover();
    let id = NodeId(leader.0 % 3 + 1);
    let copy = swarm.sim.disk(id).backup();
    swarm.commit_everywhere(leader);
    // The copy lacks an acknowledged entry only after the leader has the acknowledgement.
    swarm.sim.run_for(HEARTBEAT);
    swarm.sim.crash(id);
    swarm.replace_disk(id, copy);
    swarm.sim.start(id);
    swarm.expect(
        TIMEOUT * 4,
        "an old copy of a folder is not expelled",
        |sim| {
            let registry = sim.raft(leader).and_then(Raft::registry);
            registry.is_some_and(|it| it.folders[&id] == Some(StorageId::LOST))
        },
    );
}

fn run(seed: u64, focus: Focus) -> Goals {
    let mut swarm = Swarm::new(seed, focus);
    if focus == Focus::TwoClusters || swarm.one_in(2) {
        swarm.sim.run_for(TIMEOUT * 2);
    }
    if focus == Focus::TwoClusters {
        swarm.misdirect();
    }
    swarm.add_clients();
    swarm.cause_faults(40);
    let leader = swarm.recover();
    swarm.check_service(leader);
    swarm.sim.context.reached
}

/// A cluster under test.
struct Swarm {
    sim: Sim,
    focus: Focus,
    shared: Shared,
    /// The number of the session that the callers probably opened last.
    session: u64,
}

impl Swarm {
    /// Runs another cluster, with or without identities. Some of its messages will arrive here.
    fn misdirect(&mut self) {
        let mut other = Swarm::new(self.sim.random().u64(..), Focus::Snapshots);
        other.cause_faults(20);
        let start = self.sim.now();
        for (sent, message) in other.sim.context.sent.take().unwrap_or_default() {
            if self.one_in(3) {
                let at = start + sent.since(biglock::Time::ZERO);
                self.sim.context.at(at, Event::Foreign(message));
            }
        }
    }

    fn one_in(&mut self, many: u32) -> bool {
        self.sim.random().u32(..many) == 0
    }

    fn choose<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.sim.random().usize(..of.len())].clone()
    }

    /// The times up to one of these numbers of milliseconds.
    fn up_to(&mut self, millis: &[u64]) -> Range<Duration> {
        Duration::ZERO..Duration::from_millis(self.choose(millis))
    }

    fn ids(&self) -> Vec<NodeId> {
        self.sim.ids().collect()
    }

    fn any_node(&mut self) -> NodeId {
        self.choose(&self.ids())
    }

    /// A leader of any term, or else any node.
    fn any_leader(&mut self) -> NodeId {
        let leaders: Vec<NodeId> = self.sim.ids().filter(|&id| self.sim.leads(id)).collect();
        match leaders.is_empty() {
            true => self.any_node(),
            false => self.choose(&leaders),
        }
    }

    fn machine(&mut self, id: NodeId) -> &mut Machine {
        self.sim
            .machines
            .get_mut(&id)
            .expect("a machine of this name")
    }

    fn expect(&mut self, limit: Duration, otherwise: &str, done: impl FnMut(&Sim) -> bool) {
        assert!(
            self.sim.run_until(limit, done),
            "without faults, {otherwise} within {limit:?}"
        );
    }
}
