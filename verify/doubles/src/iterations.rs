//! Takes the place of a node's background threads, by running their loops one iteration at a time.

use biglock::node::{NodeState, NodeThreads, OpenSnapshots};
use biglock::raft::Ballot;
use biglock::{Outside, Time};

/// The names of the background threads that `Node::start` spawns.
pub const THREADS: [&str; 6] = [
    "election", "leader", "disk", "apply", "snapshot", "transfer",
];

/// When each of a node's threads next has work. `Time::ZERO` means now, and `None` means that no
/// work is scheduled.
#[derive(Clone, Copy, Default)]
pub struct Due {
    /// When the election thread next has work if it is counting votes. During a campaign, this time
    /// is used instead of `threads[0]`.
    pub counting: Option<Time>,
    /// One time for each thread, in the order of [`THREADS`].
    pub threads: [Option<Time>; 6],
    /// Whether a snapshot is being sent. `None` if there is no transfer thread.
    sends_snapshots: Option<bool>,
}

impl Due {
    /// The times for a node in this state.
    pub fn of(state: &NodeState) -> Due {
        if state.stopped().is_some() {
            return Due::default();
        }
        let (raft, now_if) = (&state.raft, |has_work: bool| has_work.then_some(Time::ZERO));
        let is_over = raft.campaign_running().is_none() || raft.standing().is_some();
        Due {
            counting: now_if(is_over).or(raft.next_check()),
            threads: [
                raft.election_deadline(),
                state.tick_due(),
                now_if(state.has_write()),
                now_if(state.has_apply_work()),
                now_if(state.has_frozen()),
                now_if(state.has_chunks()),
            ],
            sends_snapshots: raft.stores_snapshots().then(|| state.sends_snapshots()),
        }
    }
}

/// The state that a real node's threads keep in local variables between loop iterations.
#[derive(Default)]
pub struct Loops {
    /// The election thread's campaign.
    pub ballot: Option<Ballot>,
    /// The transfer thread's files.
    pub open: OpenSnapshots,
    /// The threads whose next iteration the caller runs itself.
    pub reserved: Vec<&'static str>,
}

impl Loops {
    /// The time at which each of the [`THREADS`] next has work, if any.
    pub fn times(&self, mut due: Due) -> [Option<Time>; 6] {
        if self.ballot.is_some() {
            due.threads[0] = due.counting;
        }
        due.threads
    }

    /// Like [`times`](Loops::times), but includes the transfer thread's periodic check of the files
    /// and the free space.
    pub fn times_with_checks(&self, due: Due) -> [Option<Time>; 6] {
        let mut times = self.times(due);
        times[5] = times[5].or(due.sends_snapshots.map(|sends| self.open.due(sends)));
        times
    }

    /// Runs one loop iteration of the node thread named `thread`. Blocks until that thread has work
    /// or the node stops.
    pub fn run_once(&mut self, thread: &'static str, node: &NodeThreads) {
        let outside = &mut Outside::claim(thread);
        let _stopped = match thread {
            "election" => node
                .election_iteration(outside, self.ballot.take())
                .map(|next| self.ballot = next),
            "leader" => node.leader_iteration(outside),
            "disk" => node.disk_iteration(outside),
            "apply" => node.apply_iteration(outside),
            "snapshot" => node.snapshot_iteration(outside),
            _ => node.transfer_iteration(outside, &mut self.open),
        };
    }
}
