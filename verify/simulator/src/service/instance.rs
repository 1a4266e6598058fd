//! Runs a user's state machine outside the cluster, and compares the states of two such instances.

use std::rc::Rc;

use biglock::node::{Applier, ApplyResult, FrozenSnapshot, Job, Reply};
use biglock::typed::TypedError;
use biglock::{Entry, Outside, Position, Snapshot, SnapshotHead, StateMachine, Time};
use biglock_spec::panics::catch;
use bytes::Bytes;

use crate::workload::ServiceClient;

type Invariant<M> = Box<dyn Fn(&M)>;
type Comparison<M> = Box<dyn Fn(&M, &M) -> bool>;
type Description = Box<dyn Fn(&[u8], &[u8]) -> String>;
type NextQuery = Box<dyn Fn(&mut ServiceClient) -> Result<Bytes, TypedError>>;

/// Generates encoded queries, and answers them.
pub(super) struct Queries<M> {
    pub(super) next: NextQuery,
    pub(super) answer: fn(&M, &[u8]) -> Result<Vec<u8>, TypedError>,
}

/// The user's callbacks for creating, checking and comparing state machines.
pub(super) struct Service<M> {
    pub(super) new: Rc<dyn Fn() -> M>,
    pub(super) invariants: Vec<Invariant<M>>,
    pub(super) same_state: Option<Comparison<M>>,
    pub(super) queries: Option<Queries<M>>,
    /// Formats a command and its reply for a failure report.
    pub(super) describe: Description,
}

/// Whether the order of the bytes matters when two snapshots are compared.
#[derive(Clone, Copy)]
pub(super) enum Order {
    Matters,
    /// Snapshots count as equal if one is a permutation of the other. Use this when only one of the
    /// instances was restored: even with a fixed hasher, a hash map's iteration order depends on
    /// its history of insertions and removals.
    IsIgnored,
}

/// How many times a snapshot is restored and taken again, to test that its encoding is stable.
/// Different snapshots prove that two states differ only if both encodings are stable. The
/// probability that a randomised encoding causes a false alarm is below `4^-ROUND_TRIPS`.
const ROUND_TRIPS: usize = 16;

/// A failure report truncates each command and reply to this many bytes by default.
const SHOWN: usize = 48;

impl<M: StateMachine + 'static> Service<M> {
    pub(super) fn new(new: Rc<dyn Fn() -> M>) -> Service<M> {
        let escaped = |bytes: &[u8]| match bytes.split_at(bytes.len().min(SHOWN)) {
            (all, []) => format!("\"{}\"", all.escape_ascii()),
            (start, _) => format!("\"{}..\" ({} bytes)", start.escape_ascii(), bytes.len()),
        };
        let program = new.clone();
        Service {
            new,
            invariants: Vec::new(),
            same_state: None,
            queries: None,
            describe: Box::new(move |command, reply| {
                let check = program().command_check();
                let typed = check.and_then(|check| check.describe(command, reply));
                typed.unwrap_or_else(|| format!("{} -> {}", escaped(command), escaped(reply)))
            }),
        }
    }

    /// An instance with the empty state.
    pub(super) fn instance(&self) -> Instance<M> {
        Instance {
            applier: Applier::like_a_node((self.new)()),
            outside: Outside::claim("audit"),
            applied: 0,
            snapshot: None,
        }
    }

    pub(super) fn check_invariants(&self, instance: &Instance<M>) -> Result<(), String> {
        let machine = instance.applier.machine();
        catch(|| self.invariants.iter().for_each(|check| check(machine))).map_err(|why| {
            format!(
                "the invariant fails after entry {}: {why}",
                instance.applied
            )
        })
    }

    /// Generates a query, if the test has any, and checks that `instance` answers it.
    pub(super) fn run_query(
        &self,
        instance: &Instance<M>,
        client: &mut ServiceClient,
    ) -> Result<Option<Bytes>, String> {
        let run = |queries: &Queries<M>| {
            let query = (queries.next)(client)?;
            (queries.answer)(instance.applier.machine(), &query).map(|_| query)
        };
        let query = self.queries.as_ref().map(run).transpose();
        query.map_err(|why| format!("a query fails after entry {}: {why}", instance.applied))
    }

    /// Compares the answers of two instances that have applied the same entries.
    pub(super) fn compare_answers(
        &self,
        both: [&Instance<M>; 2],
        queries: &[Bytes],
    ) -> Result<(), String> {
        let Some(Queries { answer, .. }) = &self.queries else {
            return Ok(());
        };
        let at = both[0].applied;
        queries.iter().try_for_each(|query| {
            match both.map(|it| answer(it.applier.machine(), query)) {
                [Ok(one), Ok(other)] if are_permutations(&one, &other) => Ok(()),
                [Ok(_), Ok(_)] => Err(format!("the answers to a query differ after entry {at}")),
                [Err(why), _] | [_, Err(why)] => {
                    Err(format!("a query fails after entry {at}: {why}"))
                }
            }
        })
    }

    /// Compares two instances that have applied the same entries. Fails only if their states
    /// definitely differ, or their next deadlines do.
    ///
    /// Without `same_state`, this compares snapshots. Different bytes alone prove nothing, because
    /// one state may have many encodings. So a difference counts only if both encodings are stable:
    /// restoring each snapshot and taking a new one must reproduce it.
    pub(super) fn compare(
        &self,
        [a, b]: [&mut Instance<M>; 2],
        order: Order,
    ) -> Result<(), String> {
        let at = a.applied;
        let (one, other) = (a.deadline(), b.deadline());
        if one != other {
            let [one, other] =
                [one, other].map(|it| it.map_or_else(|why| why, |it| format!("{it:?}")));
            return Err(format!(
                "`next_deadline` differs after entry {at}: {one}, and {other} in the other instance"
            ));
        }
        if let Some(are_same) = &self.same_state {
            return if are_same(a.applier.machine(), b.applier.machine()) {
                Ok(())
            } else {
                Err(format!("`same_state` is false after entry {at}"))
            };
        }
        let (a, b) = (a.snapshot(), b.snapshot());
        let differ = |same: fn(&[u8], &[u8]) -> bool| {
            let reproduces = |data: &Bytes| {
                let mut restored = self.instance();
                let again = catch(|| restored.restore(at, data).map(|()| restored.snapshot()));
                matches!(again, Ok(Ok(again)) if same(&again, data))
            };
            !same(&a, &b) && (0..ROUND_TRIPS).all(|_| reproduces(&a) && reproduces(&b))
        };
        if differ(are_permutations) || (matches!(order, Order::Matters) && differ(|a, b| a == b)) {
            return Err(format!(
                "the snapshots after entry {at} differ (if both are right, set `same_state`)"
            ));
        }
        Ok(())
    }
}

fn are_permutations(a: &[u8], b: &[u8]) -> bool {
    let mut surplus = [0_isize; 256];
    a.iter().for_each(|&byte| surplus[usize::from(byte)] += 1);
    b.iter().for_each(|&byte| surplus[usize::from(byte)] -= 1);
    surplus == [0; 256]
}

/// A user's state machine and its session table, outside any node. It is driven by the same jobs
/// that a node's apply thread runs.
pub(super) struct Instance<M> {
    applier: Applier<M>,
    outside: Outside,
    /// The index of the last applied entry.
    pub(super) applied: usize,
    /// A cached snapshot of the current state, if one was taken.
    snapshot: Option<Bytes>,
}

impl<M: StateMachine> Instance<M> {
    /// Applies the next entries as one batch, and returns their replies.
    pub(super) fn apply(&mut self, entries: &[Entry]) -> Vec<Reply> {
        if entries.is_empty() {
            return Vec::new();
        }
        let first = self.applied as u64 + 1;
        (self.applied, self.snapshot) = (self.applied + entries.len(), None);
        let entries = entries.to_vec().into();
        match self
            .applier
            .run(&self.outside, Job::Apply { first, entries })
        {
            ApplyResult::Applied { replies, .. } => {
                replies.into_iter().map(|applied| applied.1).collect()
            }
            other => panic!("{}", cause(other)),
        }
    }

    /// The time of the next deadline. Its command may differ between correct instances, because
    /// only the leader's enters the log.
    pub(super) fn deadline(&mut self) -> Result<Option<Time>, String> {
        let next = catch(|| self.applier.next_deadline())?.map_err(|why| why.to_string())?;
        Ok(next.map(|(time, _)| time))
    }

    pub(super) fn snapshot(&mut self) -> Bytes {
        if let Some(data) = &self.snapshot {
            return data.clone();
        }
        let job = Job::Snapshot {
            last: position(self.applied),
            time: Time::ZERO,
            members: Default::default(),
        };
        match self.applier.run(&self.outside, job) {
            ApplyResult::Taken(snapshot) => self.snapshot.insert(snapshot.data).clone(),
            other => panic!("{}", cause(other)),
        }
    }

    pub(super) fn freeze(&mut self) -> Box<FrozenSnapshot> {
        let head = SnapshotHead {
            last: position(self.applied),
            time: Time::ZERO,
            members: Default::default(),
            length: 0,
        };
        match self.applier.run(&self.outside, Job::Freeze(head)) {
            ApplyResult::Frozen(frozen) => frozen,
            other => panic!("{}", cause(other)),
        }
    }

    /// Restores a snapshot that ends at `index`, using `StateMachine::restore`.
    pub(super) fn restore(&mut self, index: usize, data: &Bytes) -> Result<(), String> {
        let snapshot = Snapshot {
            last: position(index),
            time: Time::ZERO,
            members: Default::default(),
            data: data.clone(),
        };
        let result = self.applier.run(&self.outside, Job::Restore(snapshot));
        self.restored(index, result)
    }

    /// Restores a snapshot that ends at `index`, using the streaming `StateMachine::restore_from`.
    pub(super) fn restore_from(&mut self, index: usize, mut data: &[u8]) -> Result<(), String> {
        let result = self.applier.restore_stored(position(index), &mut data);
        self.restored(index, result)
    }

    fn restored(&mut self, index: usize, result: ApplyResult) -> Result<(), String> {
        (self.applied, self.snapshot) = (index, None);
        match result {
            ApplyResult::Restored(_) => Ok(()),
            other => Err(cause(other)),
        }
    }
}

fn position(index: usize) -> Position {
    Position {
        index: index as u64,
        ..Position::default()
    }
}

fn cause(failed: ApplyResult) -> String {
    match failed {
        ApplyResult::Failed(error) => error.to_string(),
        other => format!("{other:?}"),
    }
}
