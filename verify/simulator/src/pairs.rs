//! Tracks pairwise coverage: which features and faults occurred in the same cluster within
//! [`WINDOW`] of each other.
//!
//! A feature or fault is recorded only when it has an effect. An injected fault that no operation
//! runs into does not count.

use std::time::Duration;

use biglock::Time;

use super::Context;

/// The longest virtual time between two occurrences that count as a pair.
const WINDOW: Duration = Duration::from_secs(1);

macro_rules! ingredients {
    ($($name:ident $words:literal,)*) => {
        /// A feature or a fault.
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Ingredient {
            $($name,)*
        }

        const NAMES: &[&str] = &[$($words,)*];
    };
}

ingredients! {
    ApplyPause "a pause of the apply thread",
    Backup "a backup",
    Confirmation "a confirmed leadership",
    EntriesFromDisk "entries from the disk",
    Lease "a lease",
    LongCommand "a long command",
    MemberChange "a change of the members",
    Query "a client's query",
    Read "a read",
    Replacement "a replaced member",
    Restore "a restored cluster",
    Session "a session",
    Snapshot "a snapshot",
    SnapshotTransfer "a received snapshot",
    StateOnDisk "a state on disk",
    Transfer "a transfer of the leadership",
    Crash "a crash",
    DamagedData "damaged data",
    FailedWrite "a failed write",
    ForeignFolder "a folder of another cluster",
    ForeignMessage "a message of another cluster",
    FullDisk "a full disk",
    HungDisk "a hung disk",
    LostMessage "a lost message",
    PartialPartition "a partial partition",
    Partition "a partition",
    Preemption "a preempted thread",
    Replay "a replayed message",
    ShutDown "a shutdown",
    SlowDisks "equally slow disks",
    WrongProcessCheck "a wrong process check",
}

const COUNT: usize = NAMES.len();

/// The pairs of features and faults that have occurred together, as a bit matrix indexed by
/// `Ingredient`. A pair is in the set if the bit for either order is set.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pairs([u64; COUNT]);

impl Pairs {
    /// The number of possible pairs.
    pub(super) const ALL: usize = COUNT * (COUNT - 1) / 2;

    pub(super) fn add(&mut self, other: &Pairs) {
        for (own, other) in self.0.iter_mut().zip(other.0) {
            *own |= other;
        }
    }

    /// The names of the pairs that are not in the set.
    pub(super) fn missing(&self) -> Vec<(&'static str, &'static str)> {
        let all = (0..COUNT).flat_map(|a| (a + 1..COUNT).map(move |b| (a, b)));
        all.filter(|&(a, b)| (self.0[a] >> b | self.0[b] >> a) & 1 == 0)
            .map(|(a, b)| (NAMES[a], NAMES[b]))
            .collect()
    }
}

/// When each feature or fault last occurred in one cluster, and the pairs covered so far.
#[derive(Default)]
pub(super) struct Occurrences {
    latest: [Option<Time>; COUNT],
    pub(super) pairs: Pairs,
}

impl Occurrences {
    fn note(&mut self, what: Ingredient, now: Time) {
        if self.latest[what as usize].replace(now) == Some(now) {
            return;
        }
        let earliest = now.as_nanos().saturating_sub(WINDOW.as_nanos() as u64);
        for (other, latest) in self.latest.iter().enumerate() {
            let is_recent = latest.is_some_and(|at| at.as_nanos() >= earliest);
            self.pairs.0[what as usize] |= u64::from(is_recent) << other;
        }
    }
}

impl Context {
    /// Records that a feature or fault has just had an effect. Does nothing if `occurs` is false,
    /// or if the test does not measure pairwise coverage.
    pub(super) fn note(&mut self, what: Ingredient, occurs: bool) {
        if occurs && let Some(occurrences) = &mut self.occurrences {
            occurrences.note(what, self.now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_occurrences_within_the_window_are_a_pair() {
        let mut seen = Occurrences::default();
        seen.note(Ingredient::Crash, Time::ZERO);
        seen.note(Ingredient::Backup, Time::ZERO + WINDOW);
        seen.note(Ingredient::Lease, Time::ZERO + WINDOW * 3 / 2);
        let missing = seen.pairs.missing();
        assert_eq!(missing.len(), Pairs::ALL - 2);
        assert!(missing.contains(&("a lease", "a crash")));
    }
}
