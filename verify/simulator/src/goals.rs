//! Reachability assertions: situations that the random runs must reach. A property could otherwise
//! pass just because no run ever exercised it.

use biglock::Position;
use biglock::node::NodeState;
use biglock::raft::{GaveUp, Raft, Role};

use super::{Context, Disk};

/// Defines the reachability assertions (*goals*), grouped by the tests that must reach them.
macro_rules! goals {
    ($($group:ident { $($name:ident,)* })*) => {
        /// A reachability goal: a situation that some run must reach.
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Reached {
            $($($name,)*)*
        }

        $(pub(super) const $group: &[Reached] = &[$(Reached::$name,)*];)*
    };
}

goals! {
    GENERAL {
        ApplyPause,
        BacklogFull,
        Backup,
        Bookmarks,
        Confirmation,
        DelayedCommit,
        EntriesFromDisk,
        FailedCommand,
        ForeignReply,
        ForeignRequest,
        FormerMemberRestored,
        FormerSession,
        HandOver,
        HungFiles,
        LeaderInMajority,
        LeaderOutsideMajority,
        LeaderProcessEnded,
        LeaderRemoved,
        LeaderWithoutQuorum,
        Lease,
        LongCommand,
        MembersChangeDuringRestore,
        NoSpaceForCaller,
        NoSpaceInWrite,
        NoSpaceToReceive,
        NoSpaceToSave,
        PartialSnapshotAfterRestart,
        Preemption,
        Promotion,
        ProposalLost,
        ProposalUnknown,
        Read,
        ReadGivenUp,
        RefusedVote,
        Replacement,
        SecondProgressCheck,
        SessionExpired,
        SnapshotInChunks,
        SnapshotInstalled,
        SnapshotOnRequest,
        StopWithCallers,
        TooManyReads,
        Truncation,
        UnreportedWrite,
        WatchEnds,
        WrongDirectory,
    }
    PAUSES {
        PauseOutlastsLease,
        FaultAfterRoleChange,
    }
    GROWTH {
        ChangeBeforeRegistration,
        ForcedPromotion,
        InitialMembersReplaced,
        GrowthFromOne,
        JoinerCutOff,
        JoinerRestarted,
        ReusedIdInOldConfiguration,
        ReusedIdMeetsLaggingNode,
        ReusedIdRestarted,
    }
    REAL_DISKS {
        CrashInChunk,
        CrashInJobs,
        CrashInRegistry,
        CrashInSnapshot,
        CrashInSnapshotRecord,
        CrashInTruncation,
        CrashInWrite,
        InterruptedOpening,
        RecoveredCluster,
        RestartAfterRepair,
        SalvageWithLoss,
        StartOnFullDisk,
        TornWrite,
    }
    DIVERGED_LOGS {
        LongDivergence,
        SnapshotCoversOverwrittenEntries,
    }
    WRONG_STARTS {
        CopyCaughtUp,
        CopyCaughtUpWithItsLeader,
        DifferingLists,
        EmptyJoinerWithUsedId,
        OldCopy,
        WipedInitialMember,
    }
    OLD_IMAGES {
        ImageBelowCommonIndex,
        ImageThatMetItsLeader,
    }
}

/// A set of reached goals, with one bit for each `Reached` variant.
#[derive(Clone, Copy, Default)]
pub(super) struct Goals(u128);

impl Goals {
    pub(super) fn add(&mut self, other: Goals) {
        self.0 |= other.0;
    }

    pub(super) fn contains(self, goal: Reached) -> bool {
        self.0 & (1 << goal as u32) != 0
    }

    /// The goals of `group` that are not in this set. Omits `SecondProgressCheck`, which is too
    /// rare for a sample of random runs and has a scripted test instead.
    pub(super) fn missing(self, group: &[Reached]) -> Vec<Reached> {
        group
            .iter()
            .copied()
            .filter(|goal| !self.contains(*goal) && !matches!(goal, Reached::SecondProgressCheck))
            .collect()
    }
}

impl Context {
    /// If `occurs` is true, marks `goal` as reached.
    pub(super) fn reaches(&mut self, goal: Reached, occurs: bool) {
        self.reached.0 |= u128::from(occurs) << goal as u32;
    }

    /// Detects the goal `SnapshotCoversOverwrittenEntries`: the node has just installed a snapshot
    /// that matches its in-memory log, but its disk still holds older, conflicting entries.
    ///
    /// `end` and `commit` are the node's last log position and commit index before the critical
    /// section.
    pub(super) fn note_covered_entries(
        &mut self,
        raft: &Raft,
        disk: &Disk,
        end: Position,
        commit: u64,
    ) {
        let last = raft.snapshot().map(|snapshot| snapshot.last);
        if let Some(last) = last.filter(|last| commit < last.index && *last <= end) {
            let stored = disk.inspect(|stored| stored.log.term_at(last.index));
            let is_overwritten = stored.is_some_and(|term| term != last.term);
            self.reaches(Reached::SnapshotCoversOverwrittenEntries, is_overwritten);
        }
    }

    /// Records the goals that a node has reached in a critical section. `end` and `commit` are its
    /// last log position and commit index before that section.
    pub(super) fn note_state(&mut self, node: &NodeState, end: Position, commit: u64) {
        let raft = &node.raft;
        let truncates = end.index > raft.log().before().index && !raft.log().contains(end);
        self.reaches(Reached::Truncation, truncates);
        let installs = raft
            .snapshot()
            .is_some_and(|snapshot| snapshot.last.index > commit);
        self.reaches(Reached::SnapshotInstalled, installs);
        self.reaches(Reached::ApplyPause, node.apply_pause_end().is_some());
        self.reaches(Reached::NoSpaceInWrite, raft.has_unstored_snapshot());
        let before = raft.log().before().index;
        let changes = raft.applied() < before && before < raft.members_since();
        self.reaches(Reached::MembersChangeDuringRestore, changes);
        match raft.role() {
            Role::Candidate { handed_over, .. } => self.reaches(Reached::HandOver, *handed_over),
            Role::Follower(follower) => {
                self.reaches(
                    Reached::LeaderRemoved,
                    follower.gave_up == Some(GaveUp::Removed),
                );
                self.reaches(
                    Reached::LeaderWithoutQuorum,
                    follower.gave_up == Some(GaveUp::NoQuorum),
                );
            }
            _ => {}
        }
    }
}
