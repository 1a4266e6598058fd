//! Plans the faults to inject in each round. The plan depends only on the seed and round number.

use std::time::Duration;

use fastrand::Rng;

use super::links::{LinkFaults, Narrow};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// Kill a node with SIGKILL, and restart it
    Kill,
    /// Kill all nodes at once, and restart them
    KillAll,
    /// Kill a node, lose what its disk had not synced, and restart it (root only)
    Power,
    /// Switch a machine off, so that not even ARP is answered, and on again
    Off,
    /// Stop a process with SIGSTOP, which also makes its clock jump, and continue it
    Pause,
    /// Cut all links of a node
    Isolate,
    /// A node can send, but receives nothing
    Deaf,
    /// A node can receive, but its own messages are lost
    Mute,
    /// Cut the links between two groups of nodes and clients
    Split,
    /// Lose, repeat, delay and reorder datagrams on all links
    Weather,
    /// Limit the links of a node to 1 to 10 Mbit/s, with a queue of a second and a delay
    Narrow,
    /// Flip bits in the log and the snapshot of a running node, from which a follower catches up
    Damage,
    /// Fill the disk of a node, free it, and restart the node
    Full,
    /// Block all writes of a node for some time (root only)
    Stuck,
    /// Block the writes of a node again and again for a moment (root only)
    Slow,
    /// Add a new node and remove another one
    Replace,
    /// Transfer the leadership
    Transfer,
    /// Make all nodes take a snapshot, so that a node that was away needs one
    Snapshot,
}

impl Kind {
    /// Whether a fault of this kind affects only a single node.
    fn concerns_one_node(self) -> bool {
        use Kind::{KillAll, Replace, Snapshot, Split, Transfer, Weather};
        !matches!(
            self,
            KillAll | Split | Weather | Replace | Transfer | Snapshot
        )
    }
}

/// The relative frequency of each kind of fault.
const FREQUENCIES: [(Kind, usize); 18] = [
    (Kind::Kill, 3),
    (Kind::KillAll, 1),
    (Kind::Power, 2),
    (Kind::Off, 2),
    (Kind::Pause, 3),
    (Kind::Isolate, 2),
    (Kind::Deaf, 2),
    (Kind::Mute, 2),
    (Kind::Split, 3),
    (Kind::Weather, 4),
    (Kind::Narrow, 3),
    (Kind::Damage, 2),
    (Kind::Full, 1),
    (Kind::Stuck, 2),
    (Kind::Slow, 1),
    (Kind::Replace, 1),
    (Kind::Transfer, 1),
    (Kind::Snapshot, 2),
];

/// The node that a fault targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// The current leader.
    Leader,
    /// The node at this index in the list of eligible nodes, modulo the length of that list.
    Member(usize),
}

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// What happens.
    pub kind: Kind,
    /// The target, for the kinds of fault that affect a single node.
    pub victim: Victim,
    /// When it begins, from the start of the round.
    pub from: Duration,
    /// When it ends.
    pub to: Duration,
    /// The seed for the fault's remaining parameters, such as the loss rate.
    pub seed: u64,
}

impl Fault {
    /// Replaces a fault that needs an ext4 image with a similar fault that affects only the
    /// process.
    pub fn spare_the_disk(&mut self) {
        self.kind = match self.kind {
            Kind::Stuck | Kind::Slow => Kind::Pause,
            Kind::Power => Kind::Kill,
            other => other,
        };
    }
}

/// Plans up to four faults for round `number`, choosing among the kinds in `only`. The faults may
/// overlap in time.
pub fn round(seed: u64, number: u64, only: &[Kind]) -> Vec<Fault> {
    let mut rng = Rng::with_seed(seed.wrapping_mul(1_000_003).wrapping_add(number));
    let allowed = FREQUENCIES.iter().filter(|(kind, _)| only.contains(kind));
    let kinds: Vec<Kind> = allowed
        .flat_map(|(kind, times)| std::iter::repeat_n(*kind, *times))
        .collect();
    let faults = rng.usize(1..=4) * usize::from(!kinds.is_empty());
    let mut next = || {
        let from = rng.u64(..3000);
        let lasts = rng.u64(200..4000);
        Fault {
            kind: kinds[rng.usize(..kinds.len())],
            victim: match rng.u8(..3) {
                0 => Victim::Leader,
                _ => Victim::Member(rng.usize(..64)),
            },
            from: Duration::from_millis(from),
            to: Duration::from_millis(from + lasts),
            seed: rng.u64(..),
        }
    };
    (0..faults).map(|_| next()).collect()
}

/// Plans a round whose faults affect only a minority of a cluster of size `nodes`. It chooses among
/// the single-node fault kinds in `only`, and returns an empty plan if there are none.
pub fn minority_round(seed: u64, number: u64, only: &[Kind], nodes: usize) -> Vec<Fault> {
    let kinds = only.iter().copied().filter(|kind| kind.concerns_one_node());
    let mut faults = round(seed, number, &kinds.collect::<Vec<Kind>>());
    faults.truncate(nodes.saturating_sub(1) / 2);
    faults
}

/// Chooses the bandwidth and delay for a [`Kind::Narrow`] fault.
pub fn narrow(seed: u64) -> Narrow {
    let mut rng = Rng::with_seed(seed);
    Narrow {
        megabits: [1, 1, 2, 10][rng.usize(..4)],
        delay_ms: [0, 5, 20, 100][rng.usize(..4)],
    }
}

/// Chooses the loss, duplication and delay for a [`Kind::Weather`] fault.
pub fn link_faults(seed: u64) -> LinkFaults {
    let mut rng = Rng::with_seed(seed);
    LinkFaults {
        lost: rng.u8(1..=30) * rng.u8(..=1),
        repeated: rng.u8(1..=20) * rng.u8(..=1),
        delay_ms: rng.u16(1..=120),
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn the_seed_determines_the_faults() {
        let all = Kind::value_variants();
        let rounds = |seed| -> Vec<_> { (1..200).map(|n| round(seed, n, all)).collect() };
        assert_eq!(rounds(7), rounds(7));
        assert_ne!(rounds(7), rounds(8));
        let all = rounds(7).concat();
        for kind in Kind::value_variants() {
            assert!(all.iter().any(|fault| fault.kind == *kind), "{kind:?}");
        }
        assert!(all.iter().all(|fault| fault.from < fault.to));
    }

    #[test]
    fn a_minority_round_leaves_a_majority_healthy() {
        for (nodes, limit) in [(3, 1), (4, 1), (5, 2), (7, 3)] {
            let round = |number| minority_round(7, number, Kind::value_variants(), nodes);
            assert_eq!((1..50).map(|n| round(n).len()).max(), Some(limit));
            assert!(
                (1..50)
                    .flat_map(round)
                    .all(|fault| fault.kind.concerns_one_node())
            );
        }
        assert_eq!(minority_round(7, 1, &[Kind::Split], 5), []);
    }

    #[test]
    fn a_run_can_be_limited_to_some_kinds() {
        let only = [Kind::Kill, Kind::Split];
        let faults: Vec<Fault> = (1..50).flat_map(|n| round(7, n, &only)).collect();
        assert!(faults.iter().all(|fault| only.contains(&fault.kind)));
    }
}
