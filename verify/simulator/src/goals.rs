//! Reachability assertions: situations that the random runs must reach. A property could otherwise
//! pass just because no run ever exercised it.

use biglock::Position;
use biglock::node::NodeState;
use biglock::raft::{GaveUp, Role};

use super::Context;
use super::pairs::Ingredient;

macro_rules! goals {
    ($($name:ident,)*) => {
        /// A situation.
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Reached {
            $($name,)*
        }

        const ALL: &[Reached] = &[$(Reached::$name,)*];
    };
}

goals! {
    ApplyPause,
    BacklogFull,
    Backup,
    Bookmarks,
    ChangeBeforeRegistration,
    Confirmation,
    EntriesFromDisk,
    FailedCommand,
    ForcedPromotion,
    ForeignReply,
    ForeignRequest,
    FormerMemberRestored,
    FormerSession,
    FoundersReplaced,
    GrowthFromOne,
    HandOver,
    HungFiles,
    JoinerCutOff,
    JoinerRestarted,
    LeaderInMajority,
    LeaderOutsideMajority,
    LeaderProcessEnded,
    LeaderRemoved,
    LeaderWithoutQuorum,
    Lease,
    LongCommand,
    MembersChangeDuringRestore,
    NoRoomForCaller,
    NoRoomInWrite,
    NoRoomToReceive,
    NoRoomToSave,
    PartialSnapshotAfterRestart,
    Preemption,
    Promotion,
    ProposalLost,
    ProposalUnknown,
    Read,
    ReadGivenUp,
    RefusedVote,
    Replacement,
    ReusedIdInOldConfiguration,
    ReusedIdMeetsLaggingNode,
    ReusedIdRestarted,
    SecondProgressCheck,
    SessionExpired,
    SnapshotInPieces,
    SnapshotInstalled,
    SnapshotOnRequest,
    StopWithCallers,
    TooManyReads,
    Truncation,
    UnreportedWrite,
    WatchEnds,
    WrongFolder,
}

/// A set of situations.
#[derive(Clone, Copy, Default)]
pub(super) struct Goals(u128);

impl Goals {
    pub(super) fn add(&mut self, other: Goals) {
        self.0 |= other.0;
    }

    pub(super) fn contains(self, goal: Reached) -> bool {
        self.0 & (1 << goal as u32) != 0
    }

    /// The goals that are not in this set. Omits `SecondProgressCheck`, which is too rare for a
    /// sample of random runs and has a scripted test instead.
    pub(super) fn missing(self) -> Vec<Reached> {
        ALL.iter()
            .copied()
            .filter(|goal| !self.contains(*goal) && !matches!(goal, Reached::SecondProgressCheck))
            .collect()
    }
}

impl Context {
    /// Records a situation if it `occurs`.
    pub(super) fn reaches(&mut self, goal: Reached, occurs: bool) {
        if !occurs {
            return;
        }
        self.reached.0 |= 1 << goal as u32;
        let ingredient = match goal {
            Reached::ApplyPause => Ingredient::ApplyPause,
            Reached::Backup => Ingredient::Backup,
            Reached::Confirmation => Ingredient::Confirmation,
            Reached::EntriesFromDisk => Ingredient::EntriesFromDisk,
            Reached::ForeignReply | Reached::ForeignRequest => Ingredient::ForeignMessage,
            Reached::FormerSession => Ingredient::Restore,
            Reached::HandOver => Ingredient::Transfer,
            Reached::Lease => Ingredient::Lease,
            Reached::LongCommand => Ingredient::LongCommand,
            Reached::Preemption => Ingredient::Preemption,
            Reached::Read => Ingredient::Read,
            Reached::Replacement => Ingredient::Replacement,
            _ => return,
        };
        self.note(ingredient, true);
    }

    /// Records the situations that the state of a node shows after a section. Before it, its log
    /// had this `end` and this `commit` index.
    pub(super) fn note_state(&mut self, node: &NodeState, end: Position, commit: u64) {
        let raft = &node.raft;
        let truncates = end.index > raft.log().before().index && !raft.log().contains(end);
        self.reaches(Reached::Truncation, truncates);
        let installs = raft
            .snapshot()
            .is_some_and(|snapshot| snapshot.last.index > commit);
        self.reaches(Reached::SnapshotInstalled, installs);
        self.reaches(Reached::ApplyPause, node.apply_pause_end().is_some());
        self.reaches(Reached::NoRoomInWrite, raft.has_unstored_snapshot());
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
