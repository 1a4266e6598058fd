//! The starting states. Each is the result of giving a node some inputs, one at a time.

use std::fmt;

use self::Setup::*;
use super::calls::Call::*;
use super::inputs::Input::{self, *};
use super::inputs::{SHORT, TIMEOUT};
use super::messages::Mail::*;
use super::peers::{FIRST_LEADER, LEARNER, RIVAL, SECOND_LEARNER};

/// How a node differs from the most common one: a member of three, with the default settings and a
/// storage that has the features of `DiskStorage`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Setup {
    Defaults,
    Leases,
    NoPreVote,
    /// As in the paper: no pre-vote, no check-quorum and no ordered succession.
    Paper,
    FiveVoters,
    /// A storage like `MemoryStorage`: instant writes, no snapshot files and no identity.
    InMemory,
    /// A storage with slow writes, which gets each snapshot as part of a batch.
    NoSnapshotFiles,
    StateOnDisk,
    /// Limits on entries, messages and reads that the inputs can reach.
    LowLimits,
    /// Each message arrives in a batch, together with a duplicate.
    Batches,
    /// The cluster has no entries yet, and has not registered its data directories.
    NewCluster,
}

#[rustfmt::skip]
const SETUPS: [Setup; 11] = [
    Defaults, Leases, NoPreVote, Paper, FiveVoters, InMemory, NoSnapshotFiles, StateOnDisk,
    LowLimits, Batches, NewCluster,
];

pub(super) struct State {
    /// Completes the sentence "node 1 is ...".
    name: &'static str,
    /// The setups of the default run. Each input must be possible with the first. With other
    /// setups, impossible inputs are skipped, so `name` may be only approximate.
    setups: &'static [Setup],
    /// The state that `inputs` start from.
    after: Option<&'static State>,
    inputs: &'static [Input],
}

/// A starting state with one setup.
#[derive(Clone)]
pub(super) struct Origin {
    state: &'static State,
    /// One more input, which leads to a *neighbour* of the state.
    last: Option<Input>,
    pub(super) setup: Setup,
}

/// Defines groups of states. A row reads `STATE = EARLIER_STATE + inputs, setups, name`.
macro_rules! states {
    ($($group:ident {
        $($state:ident = $after:ident + $inputs:expr, $setups:expr, $name:literal;)*
    })*) => {
        $($(const $state: State =
            State { name: $name, setups: &$setups, after: Some(&$after), inputs: &$inputs };)*
        pub(super) const $group: &[State] = &[$($state),*];)*

        /// Every starting state.
        pub(super) fn all() -> impl Iterator<Item = &'static State> {
            [$($group),*].into_iter().flatten()
        }
    };
}

const STARTED: State = State {
    name: "a node that has just started",
    setups: &[],
    after: None,
    inputs: &[],
};

const ELECTION: Input = Iteration("election");

states! {
    VOTER {
        IN_CONTACT = STARTED + [Send(NewLeader), Send(CommitAll), Drain],
            [Defaults, Leases], "a follower in contact with its leader";
        PROBE_DUE = IN_CONTACT + [Wait(SHORT)],
            [Defaults], "a follower that has missed a heartbeat";
        PROBING = PROBE_DUE + [Iteration("leader"), Send(PreVote)],
            [Defaults, Leases], "a follower that is probing its leader";
        CRASH_BELIEVED = PROBING + [CrashReport],
            [Defaults, NoPreVote], "a follower whose leader seems to have crashed";
        CHOSEN = IN_CONTACT + [Send(TimeoutNow(FIRST_LEADER))],
            [Defaults], "the target of a leadership transfer";
        TIMED_OUT = IN_CONTACT + [Send(NextEntry), Drain, Wait(TIMEOUT)],
            [Defaults, Leases, NoPreVote], "a follower whose election timeout has passed";
        UNDECIDED = TIMED_OUT + [Send(LaterPreVote)],
            [Defaults], "a follower that has not voted in a new term";
        VOTED = TIMED_OUT + [Send(Candidate(RIVAL))],
            [Defaults], "a follower that has just voted";
    }
    CANDIDATE {
        AWAITING_VETO = CRASH_BELIEVED + [ELECTION],
            [Defaults], "in a pre-vote that the leader may veto";
        VETO_OVER = AWAITING_VETO + [Wait(1), Replies(RIVAL), Wait(1)],
            [Defaults], "in a pre-vote whose wait for a veto has ended";
        IN_PRE_VOTE = TIMED_OUT + [ELECTION],
            [Defaults, Leases, NoPreVote], "a node that has just begun a campaign";
        SECOND_PRE_VOTE = IN_PRE_VOTE + [Wait(TIMEOUT), Drain, Wait(SHORT)],
            [Defaults], "due to repeat the requests of its second pre-vote";
        PRE_VOTE_WON = IN_PRE_VOTE + [Replies(RIVAL)],
            [Defaults, Leases, NoPreVote, FiveVoters], "a node whose campaign has its first grant";
        IN_ELECTION = PRE_VOTE_WON + [Replies(FIRST_LEADER), ELECTION],
            [Defaults, FiveVoters], "a candidate";
        ELECTION_OVERDUE = IN_ELECTION + [Wait(TIMEOUT)],
            [Defaults], "a candidate whose election has timed out";
        ELECTION_WON = IN_ELECTION + [Replies(RIVAL)],
            [Defaults, FiveVoters], "a candidate that has received a vote";
    }
    FOLLOWER {
        UNWRITTEN = IN_CONTACT + [Send(NextEntry), Send(NextEntry)],
            [Defaults, InMemory], "a follower that has just received two entries";
        UNCOMMITTED = UNWRITTEN + [Drain],
            [Defaults, Batches], "a follower with two uncommitted entries";
        UNAPPLIED = UNWRITTEN + [Send(CommitNext), Call(Read), Replies(FIRST_LEADER)],
            [Defaults, StateOnDisk], "a follower with an entry to apply and a read that waits";
        READ_COMMITTED = UNAPPLIED + [Send(CommitAll), Iteration("disk"), Iteration("apply")],
            [Defaults], "a follower that is about to apply the entry that a read waits for";
        DIVERGED = UNCOMMITTED + [Send(NewHeartbeat)],
            [Defaults], "a follower whose last entries the new leader lacks";
        READING = IN_CONTACT + [Call(Read)],
            [Defaults], "a follower that has asked for a read index";
        READING_TWICE = READING + [Send(NextEntry), Call(Read), Wait(SHORT)],
            [Defaults], "a follower with two reads, which is due to retry";
        READ_OVERDUE = READING + [Call(WaitForChange), Wait(10 * TIMEOUT)],
            [Defaults], "a follower whose read is due to time out";
        DEPOSED = PROPOSING + [Call(Read), Send(NewLeader)],
            [Defaults], "a deposed leader with open calls";
    }
    LEADER {
        ELECTED = UNCOMMITTED + [Wait(TIMEOUT), Elect],
            [Defaults, Leases, NewCluster], "a new leader with uncommitted entries";
        EARLY_READS = ELECTED + [Drain, Call(Read), Send(ReadIndex)],
            [Defaults], "a new leader with reads before its first commit";
        OLD_ENTRIES = ELECTED + [Drain, Wait(SHORT), Drain],
            [FiveVoters], "a new leader whose followers have only entries of earlier terms";
        REELECTED = DEPOSED + [Wait(TIMEOUT), Elect, Iteration("disk"), Replies(RIVAL)],
            [Defaults], "a re-elected leader with calls from its earlier term";
        LEADING = STARTED + [Wait(4 * TIMEOUT), Settle],
            [Defaults, Leases], "an idle leader";
        PROPOSING = LEADING + [Call(Propose), Drain, Call(Propose)],
            [Defaults, InMemory, LowLimits], "a leader with two entries in flight";
        ACKNOWLEDGED = PROPOSING + [Replies(RIVAL), Call(Propose), Wait(SHORT)],
            [Defaults, FiveVoters], "a leader with acknowledged entries and a heartbeat due";
        CONFIRMING = LEADING + [Call(Propose), Drain, Call(Confirm), Send(ReadIndex)],
            [Defaults, Leases], "a leader that is confirming reads";
        RETRANSMITTING = LEADING + [KeepLogOnDisk, Call(ProposeTwo), Call(Propose), Drain,
                Replies(FIRST_LEADER), Drain, Send(Rejection)],
            [Defaults], "a leader that must resend entries that were only delayed";
        QUORUM_OVERDUE = LEADING + [Call(Propose), Call(Read), Drain, Wait(TIMEOUT)],
            [Defaults, Leases], "a leader that has not heard from a majority";
        CALLS_OVERDUE = QUORUM_OVERDUE + [Wait(10 * TIMEOUT)],
            [Defaults], "a leader whose calls are due to time out";
    }
    MEMBERS {
        ADDING = LEADING + [Call(AddLearner), Drain, Wait(SHORT), Drain],
            [Defaults], "a leader that is adding a learner";
        WITH_LEARNER = ADDING + [Settle],
            [Defaults], "a leader with a learner that has caught up";
        REGISTERING = ADDING + [Replies(RIVAL), Call(AddSecondLearner), Wait(SHORT), Drain,
                Replies(LEARNER), Replies(SECOND_LEARNER)],
            [Defaults], "a leader that is registering two learners";
        PROMOTING = ADDING + [Disconnect(LEARNER), Settle, Call(Promote), Reconnect(LEARNER),
                Wait(SHORT), Iteration("leader"), Replies(LEARNER), Replies(LEARNER)],
            [Defaults], "a leader with a caller that waits to promote a learner";
        REMOVAL_READY = LEADING + [Wait(1), Call(RemoveVoter), Iteration("disk"), Replies(RIVAL)],
            [Defaults], "a leader with a caller that may now remove a voter";
        REMOVING = WITH_LEARNER + [Call(RemoveLearner), Drain],
            [Defaults], "a leader that is removing a learner";
        LEAVING = LEADING + [Call(RemoveSelf), Drain, Replies(RIVAL)],
            [Defaults], "a leader whose own removal is almost committed";
        SOLE_VOTER = WITH_LEARNER + [Call(RemoveTarget), Settle, Call(RemoveVoter), Settle,
                Call(Propose)],
            [Defaults], "the only voter";
        TRANSFERRING = LEADING + [Call(Transfer), Drain],
            [Defaults, Leases], "a leader whose successor lacks one entry";
        TRANSFER_OVERDUE = TRANSFERRING + [Wait(TIMEOUT), Replies(FIRST_LEADER)],
            [Leases], "a leader whose leadership transfer is due to time out";
        HANDED_OVER = TRANSFERRING + [Replies(RIVAL)],
            [Defaults], "a leader that has sent TimeoutNow";
    }
    SNAPSHOTS {
        SNAPSHOT_DUE = UNCOMMITTED + [Call(Snapshot), Send(CommitNext)],
            [Defaults, InMemory], "a follower that is due to take a snapshot";
        FROZEN = SNAPSHOT_DUE + [Iteration("apply")],
            [Defaults, NoSnapshotFiles], "a follower with a snapshot to write";
        NO_SPACE = FROZEN + [FillDisk],
            [Defaults, NoSnapshotFiles], "a follower whose snapshot will not fit on the disk";
        FIRST_CHUNK = UNCOMMITTED + [Send(FirstChunk)],
            [Defaults, InMemory], "a follower that has received the first chunk of a snapshot";
        LAST_CHUNK = FIRST_CHUNK + [Drain, Send(LastChunk)],
            [Defaults], "a follower with the last chunk of a snapshot to write";
        INSTALLED = LAST_CHUNK + [Iteration("transfer")],
            [Defaults], "a follower with a snapshot to record and restore";
        COMPACTING = LEADING + [Disconnect(RIVAL), KeepLogOnDisk, Call(Propose), Call(Propose),
                Settle, Call(Snapshot), Iteration("apply")],
            [Defaults], "a leader with a snapshot to write";
        READING_LOG = COMPACTING + [Reconnect(RIVAL), Wait(SHORT), Iteration("leader"),
            Replies(RIVAL)], [Defaults], "a leader with entries to read from its disk";
        COMPACTED = COMPACTING + [Drain, Call(Propose), Settle, Call(Snapshot), Drain,
                Call(Propose), Settle, Reconnect(RIVAL), Wait(SHORT), Iteration("leader")],
            [Defaults], "a leader that is about to learn that a follower needs its snapshot";
        CHUNKS_TO_READ = COMPACTED + [Replies(RIVAL)],
            [Defaults], "a leader that begins to send a snapshot";
        DAMAGED = CHUNKS_TO_READ + [DamageSnapshot],
            [Defaults], "a leader that cannot read the snapshot that it must send";
        SENDING = CHUNKS_TO_READ + [Iteration("transfer"), Wait(SHORT)],
            [Defaults], "a leader with chunks of a snapshot in flight";
    }
}

impl State {
    /// This state with each setup of the default run.
    pub(super) fn listed(&'static self) -> impl Iterator<Item = Origin> {
        self.setups.iter().map(|&setup| self.with(setup))
    }

    /// This state with each of the other setups.
    pub(super) fn unlisted(&'static self) -> impl Iterator<Item = Origin> {
        let others = SETUPS.into_iter().filter(|it| !self.setups.contains(it));
        others.map(|setup| self.with(setup))
    }

    pub(super) fn with(&'static self, setup: Setup) -> Origin {
        Origin {
            state: self,
            last: None,
            setup,
        }
    }
}

impl Origin {
    /// Passes each input that leads to this state to `give`, which returns whether it was possible.
    pub(super) fn reach(&self, give: &impl Fn(&Input) -> bool) {
        if let Some(earlier) = self.state.after {
            earlier.with(self.setup).reach(give);
        }
        for input in self.state.inputs {
            assert!(
                give(input) || self.setup != self.state.setups[0],
                "node 1 cannot become {self}, because this input is impossible: {input}"
            );
        }
        self.last.iter().for_each(|input| _ = give(input));
    }

    /// Whether the end of this input's I/O has an effect of its own, so that the input as a whole
    /// cannot appear atomic.
    pub(super) fn exposes_io_of(&self, input: &Input) -> bool {
        match self.setup {
            // Entries count against the limit until the state machine has returned.
            LowLimits => *input == Iteration("apply"),
            // A caller appends its entry and writes it, and the end of that write commits it.
            InMemory => self.state.name == SOLE_VOTER.name && matches!(input, Call(_)),
            _ => false,
        }
    }

    pub(super) fn after(&self, input: &Input) -> Origin {
        let last = Some(input.clone());
        Origin { last, ..*self }
    }
}

impl PartialEq for Origin {
    fn eq(&self, other: &Origin) -> bool {
        (self.state.name, &self.last, self.setup) == (other.state.name, &other.last, other.setup)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let setup = match self.setup {
            Defaults => "default settings",
            Leases => "with leases",
            NoPreVote => "without pre-vote",
            Paper => "without pre-vote, check-quorum and ordered succession",
            FiveVoters => "five voters",
            InMemory => "storage in memory",
            NoSnapshotFiles => "without snapshot files",
            LowLimits => "with low limits",
            Batches => "messages in batches",
            StateOnDisk => "state machine on disk",
            NewCluster => "in a new cluster",
        };
        write!(f, "{} ({setup})", self.state.name)?;
        self.last
            .iter()
            .try_for_each(|input| write!(f, ", after {input}"))
    }
}
