//! Tests a user's state machine. A simulated cluster runs it under faults, and an [audit] replays
//! the committed log to diagnose bugs such as non-determinism.

mod audit;
mod cluster;
mod instance;
mod outcome;
mod rollout;
mod timers;

use std::fmt;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use biglock::StateMachine;
use biglock::typed::{self, Queryable, Typed};
use biglock_spec::panics::catch;
use bytes::Bytes;

use self::audit::Audit;
use self::cluster::{Cluster, Size};
use self::instance::{Queries, Service};
pub use self::outcome::{Failure, Summary};
use self::rollout::Rollout;
use super::chosen_seeds::chosen_seeds;
use super::linearizable::model;
use super::workload::{NextCommand, ServiceCall, ServiceClient, ServiceHistory};

/// A deterministic simulation test for your state machine. It runs a cluster through partitions,
/// crashes, snapshots and membership changes. The same seed always produces the same history.
///
/// The test fails if `apply` is not deterministic, if a snapshot omits a field, if `restore` keeps
/// old state, or if later commands change the state that `freeze` returned. Add an
/// [invariant](ServiceTest::invariant) or a [model](ServiceTest::model) to check your service's own
/// rules.
///
/// ```no_run
/// use biglock::{Applied, Bytes, RestoreError, StateMachine};
/// # mod biglock_verify { pub use biglock_simulator as simulator; }
/// use biglock_verify::simulator::ServiceTest;
///
/// /// The highest bid so far.
/// #[derive(Default)]
/// struct Auction(u8);
///
/// impl StateMachine for Auction {
///     fn apply(&mut self, _: Applied, bid: &[u8]) -> Bytes {
///         self.0 = self.0.max(bid[0]);
///         vec![self.0].into()
///     }
///
///     fn snapshot(&mut self) -> Bytes {
///         vec![self.0].into()
///     }
///
///     fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
///         self.0 = snapshot[0];
///         Ok(())
///     }
/// }
///
/// ServiceTest::new(Auction::default, |client| vec![client.random.u8(..100)])
///     .invariant(|auction| assert!(auction.0 < 100))
///     .model(0, |highest, bid, reply| {
///         *highest = bid[0].max(*highest);
///         reply == [*highest]
///     })
///     .run();
/// ```
///
/// # Seeds and time
///
/// `BIGLOCK_SEEDS=1001-2000` selects a range of seeds. A seed reproduces a run exactly, provided
/// that the workload uses only its `client` argument, and that equal states produce snapshots of
/// equal length.
///
/// The `model` closure does not receive the log entry's timestamp. If a reply depends on that
/// timestamp (`at.time`), include it in the reply.
///
/// The nodes run your [timers](StateMachine::next_deadline) in simulated time. The test fails if a
/// deadline stays due for a second in spite of the timer's commands, or if an upgrade loses a
/// pending deadline. The `model` sees only the clients' commands, so check the effect of a timer's
/// command with an `invariant`.
///
/// # Built-in checks
///
/// Even without an invariant or a model, the test checks that your state machine is deterministic
/// and that its snapshots work. It replays the committed log on extra instances, each under a
/// different condition. All must produce the same replies, state and next deadline as a reference
/// instance.
///
/// | the extra instance | bug that it exposes |
/// |---|---|
/// | simply replays the log | `apply` depends on hash order, the clock, random numbers or shared data |
/// | runs in a later wall-clock second (the test waits up to a second for this) | `apply` depends on the clock |
/// | gets the commands in different batches | a reply depends on batch boundaries |
/// | takes a snapshot | `snapshot` or `freeze` changes the state |
/// | starts from a snapshot | the snapshot omits a field, or `restore` fails |
/// | applies commands, and then restores a snapshot | `restore` keeps old state |
/// | restores a snapshot written some time after `freeze` | later commands change the frozen state |
///
/// States are compared by their snapshots, unless you supply `same_state`. Different bytes do not
/// prove that the states differ, because a `HashMap`, for example, serializes in random order. The
/// test therefore restores and re-serializes both snapshots several times, and reports a mismatch
/// only if neither snapshot's bytes ever change.
///
/// # What it does not find
///
/// - A field that is missing from snapshots but affects no reply, unless `same_state`, an
///   invariant or a [query](ServiceTest::queries) reads it.
/// - A dependence on the wall clock that takes more than a second to show, such as an expiry.
/// - Bugs outside the state machine. Every simulated operation goes through the log, so direct
///   reads of your local state are not tested.
/// - Bugs in the crash recovery of on-disk state, because a simulated node always restarts with an
///   empty state machine.
#[must_use = "a test does nothing until `run` is called"]
pub struct ServiceTest<M> {
    service: Service<M>,
    workload: NextCommand,
    model: Option<Model<M>>,
    rollout: Option<Rollout>,
    size: Size,
    seeds: RangeInclusive<u64>,
}

/// Checks the history of the clients against a sequential model.
type Model<M> = Box<dyn Fn(&ServiceHistory, &Audit<'_, M>) -> Result<(), String>>;

impl<M: StateMachine + 'static> ServiceTest<M> {
    /// Creates a test with 3 nodes and 3 clients, which runs seeds 1 to 5 for 10 simulated seconds
    /// each.
    ///
    /// `new` must create an empty state machine that shares nothing with other instances. It is
    /// called whenever a node starts, and whenever the test needs an instance for comparison.
    ///
    /// `workload` returns a client's next command, of at most 1 MiB. The client retries the command
    /// until it gets a reply, and a session deduplicates the retries.
    pub fn new<C: Into<Bytes>>(
        new: impl Fn() -> M + 'static,
        workload: impl Fn(&mut ServiceClient) -> C + 'static,
    ) -> Self {
        ServiceTest {
            service: Service::new(Rc::new(new)),
            workload: Rc::new(move |client| workload(client).into()),
            model: None,
            rollout: None,
            size: Size {
                nodes: 3,
                clients: 3,
                duration: Duration::from_secs(10),
            },
            seeds: 1..=5,
        }
    }

    /// Adds a check that panics if the state is wrong. It runs on the empty state, after each
    /// committed entry, and on restored states.
    pub fn invariant(mut self, check: impl Fn(&M) + 'static) -> Self {
        self.service.invariants.push(Box::new(check));
        self
    }

    /// Checks that the clients' replies are linearizable with respect to a sequential model. `step`
    /// receives the model's state, a command and the observed reply. It must apply the command to
    /// the state, and return whether the reply is correct.
    pub fn model<S: Clone + PartialEq + 'static>(
        mut self,
        initial: S,
        step: impl Fn(&mut S, &[u8], &[u8]) -> bool + 'static,
    ) -> Self {
        self.model = Some(Box::new(move |history, audit| {
            let indexes = audit.indexes_of_calls();
            model::check(
                history,
                &initial,
                |state, call: &ServiceCall, reply: &Bytes| step(state, &call.command, reply),
                |call| indexes[&call.id_in_log],
                |call, reply| (audit.service.describe)(&call.command, reply),
            )
        }));
        self
    }

    /// Also tests the upgrade of a typed service to its latest [version](biglock::typed#versions).
    /// `earlier` creates the state machine of the former program.
    ///
    /// All nodes start with that program. During the faults, they move between both programs, and
    /// the upgrade is requested at random times. It has happened by the middle of the run. Every
    /// node's replies and snapshots must equal those of a single instance of the new program.
    ///
    /// The workload may mix commands of both versions. A command that the version in force cannot
    /// decode gets a reply that decodes as `TypedError::Undecodable`.
    pub fn upgrade_from<E: StateMachine + 'static>(
        mut self,
        earlier: impl Fn() -> E + 'static,
    ) -> Self {
        self.rollout = Some(Rollout {
            earlier: Rc::new(move || Box::new(earlier())),
            mistaken: None,
            begins_without_seals: false,
        });
        self
    }

    /// Sets how two states are compared. Without it, the test sees a state only through replies and
    /// snapshots, and misses a field that is in neither.
    pub fn same_state(mut self, are_same: impl Fn(&M, &M) -> bool + 'static) -> Self {
        self.service.same_state = Some(Box::new(are_same));
        self
    }

    /// Sets how a failure report formats a command and its reply. The default prints typed ones as
    /// JSON, and others as escaped bytes.
    pub fn describe(mut self, text: impl Fn(&[u8], &[u8]) -> String + 'static) -> Self {
        self.service.describe = Box::new(text);
        self
    }

    /// Sets the number of voters. The test adds one spare node, which it uses to replace voters one
    /// at a time.
    ///
    /// # Panics
    /// If `nodes` is zero.
    pub fn nodes(mut self, nodes: u64) -> Self {
        assert!(nodes > 0, "a test needs at least one node");
        self.size.nodes = nodes;
        self
    }

    /// Sets the number of clients.
    ///
    /// # Panics
    /// If `clients` is zero.
    pub fn clients(mut self, clients: usize) -> Self {
        assert!(clients > 0, "a test needs at least one client");
        self.size.clients = clients;
        self
    }

    /// Sets how long faults are injected for each seed, in simulated time. After that, the faults
    /// stop and the cluster must recover.
    ///
    /// # Panics
    /// If `duration` is zero.
    pub fn duration(mut self, duration: Duration) -> Self {
        assert!(!duration.is_zero(), "a test needs a duration above zero");
        self.size.duration = duration;
        self
    }

    /// Sets the seeds to run. Environment variables override this: `BIGLOCK_SEED=7` runs only that
    /// seed, `BIGLOCK_SEEDS=100` runs seeds 1 to 100, and `BIGLOCK_SEEDS=101-200` runs the next
    /// hundred.
    pub fn seeds(mut self, seeds: RangeInclusive<u64>) -> Self {
        self.seeds = seeds;
        self
    }

    /// Runs the test once per seed, and returns a summary of each run.
    ///
    /// # Panics
    /// If a seed fails, with its [`Failure`] as the message. Also panics whenever
    /// [`try_run`](Self::try_run) does.
    #[track_caller]
    pub fn run(&self) -> Vec<Summary> {
        match self.try_run() {
            Ok(summaries) => summaries,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`run`](Self::run), but returns a failure instead of panicking.
    ///
    /// To detect a state machine that reads the wall clock, the test ends by replaying the first
    /// seed's log. The clock must have reached a new second since that seed ran, so a short test
    /// may wait for up to one second.
    ///
    /// # Errors
    /// The failure of the first seed that fails.
    ///
    /// # Panics
    /// If the seed range is empty, or if `BIGLOCK_SEED` or `BIGLOCK_SEEDS` is invalid.
    pub fn try_run(&self) -> Result<Vec<Summary>, Failure> {
        let seeds = chosen_seeds(self.seeds.clone());
        self.run_seeds(seeds, wait_for_the_second_after)
    }

    /// Runs all seeds, and then replays the first seed's log to detect a dependence on the wall
    /// clock. `wait` gets the wall-clock time at which the first seed finished, and must return
    /// only once the state machine would read a later time.
    #[doc(hidden)]
    pub fn run_seeds(
        &self,
        mut seeds: RangeInclusive<u64>,
        wait: impl FnOnce(Duration),
    ) -> Result<Vec<Summary>, Failure> {
        let seed = seeds.next().expect("a test needs at least one seed");
        let (cluster, mut audit) = self.run_seed(seed)?;
        let ended = real_time();
        let mut summaries = vec![cluster.summary()];
        for seed in seeds {
            summaries.push(self.run_seed(seed)?.0.summary());
        }
        wait(ended);
        audit.check_later().map_err(|why| cluster.failure(&why))?;
        Ok(summaries)
    }

    fn run_seed(&self, seed: u64) -> Result<(Cluster, Audit<'_, M>), Failure> {
        let new = self.service.new.clone();
        let program = Rc::new(move || Box::new(new()) as _);
        let mut cluster = Cluster::new(seed, self.size, program, self.rollout.clone());
        let audit = catch(|| Audit::new(&self.service, seed));
        let mut audit = audit.map_err(|why| cluster.failure(&why))?;
        let ran = catch(|| cluster.run(&self.workload, &mut |sim| audit.follow(sim)));
        let checked = audit.conclude(&cluster.sim, ran).and_then(|()| {
            let history = &cluster.sim.clients.service_history;
            let check = |model: &Model<M>| catch(|| model(history, &audit))?;
            self.model.as_ref().map_or(Ok(()), check)
        });
        checked.map_err(|why| cluster.failure(&why))?;
        Ok((cluster, audit))
    }
}

impl<S: Queryable + 'static> ServiceTest<Typed<S>> {
    /// Runs a query from `next` after each committed entry, also during an upgrade. The history of
    /// its `client` argument has the commands of all clients.
    ///
    /// The test fails if a query panics, or if it or its answer does not survive encoding. A state
    /// that was restored from a snapshot must also give the same answers, apart from their order.
    pub fn queries(mut self, next: impl Fn(&mut ServiceClient) -> S::Query + 'static) -> Self {
        self.service.queries = Some(Queries {
            next: Box::new(move |client| typed::encode_query::<S>(&next(client))),
            answer: |state, query| {
                let answer = state.answer(query);
                let value = typed::decode_answer::<S>(&answer)?;
                Ok(biglock::codec::encode(&value))
            },
        });
        self
    }
}

/// What only Biglock's own tests of an upgrade need.
#[cfg(feature = "lab")]
impl<M: StateMachine + 'static> ServiceTest<M> {
    pub(crate) fn beginning_without_seals(mut self) -> Self {
        self.rollout
            .as_mut()
            .expect("an upgrade")
            .begins_without_seals = true;
        self
    }

    pub(crate) fn with_mistaken<E: StateMachine + 'static>(mut self, program: fn() -> E) -> Self {
        let rollout = self.rollout.as_mut().expect("an upgrade");
        rollout.mistaken = Some(Rc::new(move || Box::new(program())));
        self
    }

    /// Runs `seed`, whatever the environment chooses, and without the replay in a later second.
    pub(crate) fn run_one(&self, seed: u64) {
        if let Err(failure) = self.run_seed(seed) {
            panic!("{}", failure.message);
        }
    }
}

impl<M> fmt::Debug for ServiceTest<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceTest")
            .field("size", &self.size)
            .field("seeds", &self.seeds)
            .finish_non_exhaustive()
    }
}

#[allow(clippy::disallowed_methods, reason = "to find code that reads it")]
fn real_time() -> Duration {
    let now = SystemTime::now();
    now.duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[allow(clippy::disallowed_methods, reason = "the real clock must advance")]
fn wait_for_the_second_after(time: Duration) {
    let next = Duration::from_secs(time.as_secs() + 1);
    std::thread::sleep(next.saturating_sub(real_time()).min(Duration::from_secs(1)));
}
