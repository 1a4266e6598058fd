//! Tests that a candidate that cannot win in time does not keep the cluster from electing a leader.
//!
//! Each vote that a node grants restarts its election timer. So if one node keeps campaigning but
//! never wins, and the others have backed off to longer timeouts, they may never get a turn.

use std::time::Duration;

use biglock::NodeId;
use biglock::raft::Settings;

use crate::{DiskFaults, Sim};

const MILLI: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const CANDIDATE: NodeId = NodeId(1);

/// The fsync time of a healthy disk, in milliseconds.
const FAST: u32 = 5;

/// The maximum election timeouts to test, in milliseconds. The minimum is 150. With no range at
/// all, nodes with the paper's settings can split their votes forever, whatever their disks do.
const MAX_TIMEOUTS: [u32; 2] = [170, 300];

/// Why the candidate's elections fail. The numbers are fsync or round-trip times in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    SlowCandidate(u32),
    SlowVoters(u32),
    SlowLinks(u32),
    /// The candidate can send messages, but receives none.
    DeafCandidate,
}

/// The times lie below, within and above the timeout ranges. The longest exceeds even the
/// maximum timeout after backoff.
const FAULTS: [Fault; 11] = [
    Fault::SlowCandidate(100),
    Fault::SlowCandidate(167),
    Fault::SlowCandidate(297),
    Fault::SlowCandidate(400),
    Fault::SlowCandidate(1000),
    Fault::SlowCandidate(3000),
    Fault::SlowVoters(100),
    Fault::SlowVoters(200),
    Fault::SlowVoters(400),
    Fault::SlowLinks(400),
    Fault::DeafCandidate,
];

/// The election settings of one node.
#[derive(Clone, Copy, Debug)]
struct Elections {
    pre_vote: bool,
    is_ordered: bool,
}

impl Elections {
    fn backs_off(self) -> bool {
        self.pre_vote || self.is_ordered
    }
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    nodes: u64,
    fault: Fault,
    max_timeout: u32,
    candidate: Elections,
    voters: Elections,
}

/// At first, the voters' disks are too slow for any election. Then only the cell's fault remains,
/// and the cluster must commit an entry.
pub fn a_leader_is_elected(seed: u64) {
    let mut cells = Cell::all();
    let all = cells.len();
    cells.retain(|cell| !cell.commits(seed));
    let count = cells.len();
    let list: String = cells.iter().map(|cell| format!("\n{cell:?}")).collect();
    assert!(count == 0, "{count} of {all} cells are wrong:{list}");
}

impl Cell {
    fn all() -> Vec<Cell> {
        let flags = [(true, true), (true, false), (false, true), (false, false)];
        let elections = flags.map(|(pre_vote, is_ordered)| Elections {
            pre_vote,
            is_ordered,
        });
        let mut cells = Vec::new();
        for nodes in [3, 5] {
            for fault in FAULTS {
                for max_timeout in MAX_TIMEOUTS {
                    for candidate in elections {
                        cells.extend(elections.map(|voters| Cell {
                            nodes,
                            fault,
                            max_timeout,
                            candidate,
                            voters,
                        }));
                    }
                }
            }
        }
        cells.retain(Cell::must_commit);
        cells
    }

    /// Whether the cell is within the documented limits. A node with the paper's settings never
    /// backs off, so its elections fail if votes arrive late. If it is slow or deaf itself, it
    /// keeps voters with ordered succession from campaigning.
    fn must_commit(&self) -> bool {
        match self.fault {
            Fault::SlowVoters(_) | Fault::SlowLinks(_) => {
                self.candidate.backs_off() && self.voters.backs_off()
            }
            Fault::SlowCandidate(_) | Fault::DeafCandidate => {
                self.candidate.backs_off() || !self.voters.is_ordered
            }
        }
    }

    fn elections(&self, id: NodeId) -> Elections {
        match id {
            CANDIDATE => self.candidate,
            _ => self.voters,
        }
    }

    fn commits(&self, seed: u64) -> bool {
        let disks = DiskFaults {
            latency: 3 * SECOND..3 * SECOND,
            ..DiskFaults::default()
        };
        let mut sim = Sim::of_machines(seed, self.nodes, disks, |settings| {
            *settings = Settings::new(settings.id, settings.members.clone());
            settings.election_timeout_max = self.max_timeout * MILLI;
            settings.pre_vote = self.elections(settings.id).pre_vote;
        });
        for (&id, machine) in &mut sim.machines {
            machine.features.ordered_succession = self.elections(id).is_ordered;
        }
        // The voters start first, so that their own failed elections make them back off.
        let voters: Vec<NodeId> = sim.ids().filter(|&id| id != CANDIDATE).collect();
        for &id in &voters {
            sim.start(id);
            if self.fault == Fault::DeafCandidate {
                sim.network().cut(id, CANDIDATE);
            }
        }
        sim.run_for(10 * SECOND);
        let (candidate_time, voter_time) = match self.fault {
            Fault::SlowCandidate(time) => (time, FAST),
            Fault::SlowVoters(time) => (FAST, time),
            Fault::SlowLinks(_) | Fault::DeafCandidate => (FAST, FAST),
        };
        if let Fault::SlowLinks(round_trip) = self.fault {
            let delay = round_trip * MILLI / 2;
            sim.network().weather.delay = delay..delay;
        }
        set_fsync_time(&sim, CANDIDATE, candidate_time * MILLI);
        sim.start(CANDIDATE);
        sim.run_for(5 * SECOND);
        assert_eq!(sim.last_committed(), 0, "an election succeeds too early");
        for id in voters {
            set_fsync_time(&sim, id, voter_time * MILLI);
        }
        sim.run_until(60 * SECOND, |sim| sim.last_committed() > 0)
    }
}

fn set_fsync_time(sim: &Sim, id: NodeId, time: Duration) {
    sim.disk(id).change(|disk| disk.latency = time..time);
}
