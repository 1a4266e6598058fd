//! The faults of each round. They depend only on the seed and the number of the round.

use std::time::Duration;

use fastrand::Rng;

use super::links::LinkFaults;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// Kill a node with SIGKILL, and restart it
    Kill,
    /// Kill all nodes at once, and restart them
    KillAll,
    /// Kill a node, lose what its disk had not synced, and restart it (root only)
    Power,
    /// Stop a process with SIGSTOP, which also makes its clock jump, and continue it
    Pause,
    /// Cut all links of a node
    Isolate,
    /// A node sends and receives nothing
    Deaf,
    /// A node receives and sends nothing
    Mute,
    /// Cut the links between two groups of nodes and clients
    Split,
    /// Lose, repeat, delay and reorder datagrams on all links
    Weather,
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

/// How often each kind occurs.
const FREQUENCIES: [(Kind, usize); 15] = [
    (Kind::Kill, 3),
    (Kind::KillAll, 1),
    (Kind::Power, 2),
    (Kind::Pause, 3),
    (Kind::Isolate, 2),
    (Kind::Deaf, 2),
    (Kind::Mute, 2),
    (Kind::Split, 3),
    (Kind::Weather, 4),
    (Kind::Full, 1),
    (Kind::Stuck, 2),
    (Kind::Slow, 1),
    (Kind::Replace, 1),
    (Kind::Transfer, 1),
    (Kind::Snapshot, 2),
];

/// The node that a fault concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// The current leader.
    Leader,
    /// The member at this place, modulo the number of members.
    Member(usize),
}

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// What happens.
    pub kind: Kind,
    /// To which node, if the kind concerns one.
    pub victim: Victim,
    /// When it begins, from the start of the round.
    pub from: Duration,
    /// When it ends.
    pub to: Duration,
    /// Decides everything else about it.
    pub seed: u64,
}

impl Fault {
    /// Replaces a fault that needs the file system of a node by a similar one.
    pub fn spare_the_disk(&mut self) {
        self.kind = match self.kind {
            Kind::Stuck | Kind::Slow => Kind::Pause,
            Kind::Power => Kind::Kill,
            other => other,
        };
    }
}

/// The faults of one round, of which several can happen at the same time.
pub fn round(seed: u64, number: u64, only: &[Kind]) -> Vec<Fault> {
    let mut rng = Rng::with_seed(seed.wrapping_mul(1_000_003).wrapping_add(number));
    let allowed = FREQUENCIES
        .iter()
        .filter(|(kind, _)| only.is_empty() || only.contains(kind));
    let kinds: Vec<Kind> = allowed
        .flat_map(|(kind, times)| std::iter::repeat_n(*kind, *times))
        .collect();
    let faults = rng.usize(1..=4);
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

/// The condition of the links during a fault of the kind [`Kind::Weather`].
pub fn weather(seed: u64) -> LinkFaults {
    let mut rng = Rng::with_seed(seed);
    LinkFaults {
        lost: rng.u8(1..=30) * rng.u8(..=1),
        repeated: rng.u8(1..=20) * rng.u8(..=1),
        delay_ms: rng.u16(1..=120),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_determines_the_faults() {
        let rounds = |seed| -> Vec<_> { (1..200).map(|n| round(seed, n, &[])).collect() };
        assert_eq!(rounds(7), rounds(7));
        assert_ne!(rounds(7), rounds(8));
        let all = rounds(7).concat();
        for (kind, _) in FREQUENCIES {
            assert!(all.iter().any(|fault| fault.kind == kind), "{kind:?}");
        }
        assert!(all.iter().all(|fault| fault.from < fault.to));
    }

    #[test]
    fn a_run_can_be_limited_to_some_kinds() {
        let only = [Kind::Kill, Kind::Split];
        let faults: Vec<Fault> = (1..50).flat_map(|n| round(7, n, &only)).collect();
        assert!(faults.iter().all(|fault| only.contains(&fault.kind)));
    }
}
