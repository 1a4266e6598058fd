//! Diagnoses bugs in a user's state machine by replaying the committed log in different ways.
//!
//! A *reference* instance of the state machine applies each entry when it is committed, and never
//! restores a snapshot. Each experiment replays the log on a second instance with one thing
//! changed, and compares the replies and states. For example, if the instances differ only when the
//! second starts from a snapshot, the bug is in the snapshot code.

use std::collections::BTreeMap;
use std::fmt::Write;

use biglock::node::Reply;
use biglock::{Entry, Payload, Position, SessionReply, SessionRequest, StateMachine, typed};
use biglock_spec::panics::catch;
use bytes::Bytes;
use fastrand::Rng;

use super::instance::{Instance, Order, Service};
use super::timers::{Cause, TimerCheck};
use crate::Sim;
use crate::workload::ServiceClient;

/// The state machine bugs that the audit can diagnose, in order of priority. One bug can fail
/// several experiments: a non-deterministic `apply`, for example, also makes snapshots look wrong.
/// So if several variants match, the audit reports the variant that is declared first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mistake {
    NotDeterministic,
    ReadsClock,
    DependsOnBatches,
    SnapshotChangesState,
    RestoreFails,
    OmitsField,
    KeepsOldState,
    WrongFrozenState,
}

impl Mistake {
    fn sentence(self) -> &'static str {
        match self {
            Mistake::NotDeterministic => {
                "`apply` is not deterministic: two new instances differ after the same commands. \
                 It may depend on hash order (use a BTreeMap), on the clock (use `at.time`), on \
                 random numbers, or on data that instances share."
            }
            Mistake::ReadsClock => {
                "`apply` depends on the clock: an instance that applies the same commands in a \
                 later second differs. Use `at.time`."
            }
            Mistake::DependsOnBatches => {
                "the replies depend on how many commands are applied together."
            }
            Mistake::SnapshotChangesState => "`snapshot` or `freeze` changes the state, or fails.",
            Mistake::RestoreFails => "`restore` cannot read what `snapshot` wrote.",
            Mistake::OmitsField => {
                "the snapshot omits a field, or `restore` does not set it: a new instance that \
                 restored a snapshot differs from the instance that took it."
            }
            Mistake::KeepsOldState => {
                "`restore` keeps old state: a snapshot is restored correctly in a new instance, \
                 but not in one that has applied commands. Replace the whole state."
            }
            Mistake::WrongFrozenState => {
                "the state from `freeze` changes with later commands, or it is written or read \
                 (`restore_from`) differently than a snapshot."
            }
        }
    }
}

/// A mistake with its evidence.
type Finding = (Mistake, String);

/// Runs one step of an experiment. If the step fails or panics, blames the failure on `mistake`.
fn blame<T>(mistake: Mistake, step: impl FnOnce() -> Result<T, String>) -> Result<T, Finding> {
    catch(step).flatten().map_err(|why| (mistake, why))
}

/// The maximum number of points in the log at which the determinism check compares two instances.
const COMPARISONS: usize = 32;
/// The number of random log indexes at which the audit tests taking and restoring a snapshot.
const SNAPSHOTS: usize = 8;
/// The number of entries that a snapshot experiment applies after restoring the snapshot.
const WINDOW: usize = 100;
/// When diagnosing a failure, the audit repeats the determinism check this many times, because two
/// hash maps may iterate in the same order by chance. It also replays up to this many of the run's
/// snapshot restores.
const DIAGNOSIS: usize = 24;
/// The number of recent queries that a restored instance must answer like the original.
const COMPARED_QUERIES: usize = 32;
/// The number of recent commands that a failure report lists.
const LAST_COMMANDS: usize = 6;

pub(super) struct Audit<'a, M> {
    pub(super) service: &'a Service<M>,
    reference: Instance<M>,
    /// The committed entries, from index 1.
    log: Vec<Entry>,
    /// The reference instance's reply to each entry in `log`.
    replies: Vec<Reply>,
    timer: TimerCheck,
    /// The argument of the user's generator of queries.
    asker: ServiceClient,
    /// The query after each entry in `log`, if the test has queries.
    queries: Vec<Bytes>,
    /// Whether the reference instance itself has failed a check. Such a failure is reported
    /// directly, without further experiments.
    is_broken: bool,
    random: Rng,
}

impl<'a, M: StateMachine + 'static> Audit<'a, M> {
    /// # Panics
    /// If the empty state breaks an invariant.
    pub(super) fn new(service: &'a Service<M>, seed: u64) -> Self {
        let reference = service.instance();
        if let Err(why) = service.check_invariants(&reference) {
            panic!("{why}");
        }
        Audit {
            service,
            reference,
            log: Vec::new(),
            replies: Vec::new(),
            timer: TimerCheck::default(),
            asker: ServiceClient::new(0, Rng::with_seed(seed).fork()),
            queries: Vec::new(),
            is_broken: false,
            random: Rng::with_seed(seed),
        }
    }

    /// Applies the newly committed entries to the reference instance. Panics to end the run if
    /// `apply` or a check of that instance fails.
    pub(super) fn follow(&mut self, sim: &Sim) {
        while let Some(entry) = sim.committed(self.log.len() as u64 + 1) {
            self.log.push(entry.clone());
            let index = self.log.len();
            let replies = catch(|| self.reference.apply(&self.log[index - 1..]));
            let checked = match replies {
                Ok(replies) => {
                    self.replies.extend(replies);
                    self.check_reference()
                }
                Err(why) => Err(format!("`apply` fails at entry {index}: {why}")),
            };
            if let Err(why) = checked {
                self.is_broken = true;
                // Skip the panic hook, which has already printed the panic in the user's code.
                std::panic::resume_unwind(Box::new(why + &self.last_commands(index)));
            }
        }
    }

    /// Checks the reference instance, which has just applied the last entry of `log`.
    fn check_reference(&mut self) -> Result<(), String> {
        self.service.check_invariants(&self.reference)?;
        let last = self.log.len() - 1;
        let entry = &self.log[last];
        let cause = match &entry.payload {
            Payload::Command(command) if is_upgrade(command) => Cause::Upgrade,
            Payload::Command(_) => Cause::Timer,
            _ => Cause::Other,
        };
        // If the state cannot name its deadline, the leader stops with a better message.
        if let Ok(deadline) = self.reference.deadline() {
            self.timer.on_entry(cause, entry.time, deadline)?;
        }
        if let Some((_, command)) = call(entry)
            && let Reply::Session(SessionReply::Done(reply)) = &self.replies[last]
        {
            self.asker.history.push((command.clone(), reply.clone()));
        }
        let query = self.service.run_query(&self.reference, &mut self.asker)?;
        self.queries.extend(query);
        Ok(())
    }

    /// Runs the experiments after the simulation has ended with the result `ran`. If the simulation
    /// or an experiment failed, tries to diagnose the bug. The returned error is the diagnosis, or
    /// the original error if no cause was found.
    pub(super) fn conclude(&mut self, sim: &Sim, ran: Result<(), String>) -> Result<(), String> {
        if self.is_broken {
            return ran;
        }
        // Catch up first: a failed run may have committed entries during the event that panicked.
        catch(|| self.follow(sim))?;
        let mut cuts: Vec<_> = (0..SNAPSHOTS).map(|_| self.random_cut()).collect();
        let checked = ran.and_then(|()| self.check_nodes(sim)).and_then(|()| {
            catch(|| self.check_replicas(sim))??;
            self.check_determinism().map_err(text)?;
            let mut each = cuts.iter();
            each.try_for_each(|&cut| self.check_snapshot(cut, WINDOW).map_err(text))
        });
        let Err(symptom) = checked else {
            return Ok(());
        };
        for _ in 0..DIAGNOSIS {
            self.check_determinism().map_err(text)?;
        }
        let restores = sim.context.checks.restores.iter().rev().take(DIAGNOSIS);
        cuts.extend(restores.map(|&(old, last)| (old as usize, last as usize)));
        cuts.sort_by_key(|&(_, last)| last);
        let found = cuts.into_iter();
        let found = found.filter_map(|cut| self.check_snapshot(cut, self.log.len()).err());
        Err(found.min_by_key(|finding| finding.0).map_or(symptom, text))
    }

    /// Replays the log to detect an `apply` that reads the wall clock. Call this after the clock
    /// has advanced.
    pub(super) fn check_later(&mut self) -> Result<(), String> {
        self.check_replay(Mistake::ReadsClock).map_err(text)
    }

    /// Maps each command's session ID and sequence number to the log index at which it ran. For a
    /// retried command, that is its first entry.
    pub(super) fn indexes_of_calls(&self) -> BTreeMap<(u64, u64), u64> {
        let mut indexes = BTreeMap::new();
        for (index, entry) in (1..).zip(&self.log) {
            if let Some((id, _)) = call(entry) {
                indexes.entry(id).or_insert(index);
            }
        }
        indexes
    }

    /// Picks random log indexes `(old, last)` for `check_snapshot`: an instance that has applied up
    /// to `old` will restore a snapshot taken at `last`.
    fn random_cut(&mut self) -> (usize, usize) {
        let last = self.random.usize(..=self.log.len());
        (self.random.usize(..=last), last)
    }

    /// Compares the nodes' replies with those of the reference instance. The simulation has only
    /// checked that the nodes agree with each other, so they could all be wrong in the same way.
    fn check_nodes(&self, sim: &Sim) -> Result<(), String> {
        for (index, entry) in (1..).zip(&self.log) {
            let term = entry.term;
            if let Some(reply) = sim.context.checks.reply(Position { term, index }) {
                let same = self.check_reply(index as usize, reply);
                same.map_err(|why| format!("the nodes differ from a single instance: {why}"))?;
            }
        }
        Ok(())
    }

    /// Compares the state in each snapshot that the nodes had during a rollout with that of a single
    /// instance. Their replies alone may hide a conversion at another index.
    fn check_replicas(&self, sim: &Sim) -> Result<(), String> {
        let mut snapshots = Vec::from_iter(sim.context.checks.service_snapshots.iter().flatten());
        snapshots.sort_by_key(|(_, snapshot)| snapshot.last.index);
        snapshots.dedup_by_key(|(_, snapshot)| (snapshot.last, snapshot.data.clone()));
        let mut single = self.service.instance();
        snapshots.into_iter().try_for_each(|(id, snapshot)| {
            let (last, mut replica) = (snapshot.last.index as usize, self.service.instance());
            self.advance(&mut single, last)?;
            let same = replica.restore(last, &snapshot.data).and_then(|()| {
                let both = [&mut single, &mut replica];
                self.service.compare(both, Order::IsIgnored)
            });
            same.map_err(|why| {
                format!(
                    "the state of {id} differs from a single instance: {why}. The earlier version \
                     must behave alike in both programs{}",
                    self.last_commands(last)
                )
            })
        })
    }

    /// Checks that applying the same log always gives the same replies and states.
    ///
    /// Comparing replies and final states is not enough, because later commands may overwrite a
    /// difference that no reply reveals. So two fresh instances are also compared at intervals. The
    /// reference instance is not used for this, because a comparison takes snapshots, and a buggy
    /// `snapshot` could change its state.
    fn check_determinism(&mut self) -> Result<(), Finding> {
        self.check_replay(Mistake::NotDeterministic)?;
        let stride = self.log.len() / COMPARISONS + 1;
        let compared = catch(|| {
            let (mut a, mut b) = (self.service.instance(), self.service.instance());
            self.log.chunks(stride).try_for_each(|entries| {
                a.apply(entries);
                b.apply(entries);
                let same = self.service.compare([&mut a, &mut b], Order::Matters);
                same.map_err(|why| why + &self.last_commands(a.applied))
            })
        });
        // Ignore a panic here. The snapshot experiments will diagnose its cause more precisely.
        blame(Mistake::NotDeterministic, || compared.unwrap_or(Ok(())))
    }

    /// Replays the log on a new instance, one entry at a time like the reference instance. Blames
    /// `mistake` if the replies or the final states differ.
    fn check_replay(&mut self, mistake: Mistake) -> Result<(), Finding> {
        blame(mistake, || {
            let mut twin = self.service.instance();
            for index in 1..=self.log.len() {
                self.advance(&mut twin, index)?;
            }
            let both = [&mut self.reference, &mut twin];
            self.service.compare(both, Order::Matters)
        })
    }

    /// Takes a snapshot at index `last`, and restores it both into empty instances and into
    /// instances that have applied up to `old`. For the next `window` entries, each restored
    /// instance must behave like one that applied the whole log.
    fn check_snapshot(&self, (old, last): (usize, usize), window: usize) -> Result<(), Finding> {
        let end = self.log.len().min(last + window);
        let at = |index| {
            blame(Mistake::DependsOnBatches, || {
                let mut instance = self.service.instance();
                self.advance(&mut instance, index).map(|()| instance)
            })
        };
        // `source` takes the snapshots and then keeps applying entries. `before` and `after` hold
        // the expected states at `last` and at `end`.
        let (mut source, mut before, mut after) = (at(last)?, at(last)?, at(last)?);
        blame(Mistake::DependsOnBatches, || self.advance(&mut after, end))?;
        let (data, mut frozen) = blame(Mistake::SnapshotChangesState, || {
            let taken = (source.snapshot(), source.freeze());
            self.advance(&mut source, end).map(|()| taken)
        })?;
        let mut continues = |mut restored: Instance<M>| {
            let mut check = || {
                self.service.check_invariants(&restored)?;
                let both = [&mut before, &mut restored];
                self.service.compare(both, Order::IsIgnored)?;
                let recent = last.saturating_sub(COMPARED_QUERIES)..last;
                let queries = self.queries.get(recent).unwrap_or_default();
                (self.service).compare_answers([&before, &restored], queries)?;
                self.advance(&mut restored, end)?;
                self.service.check_invariants(&restored)?;
                let both = [&mut after, &mut restored];
                self.service.compare(both, Order::IsIgnored)
            };
            check().map_err(|why| format!("The snapshot ends at entry {last}, and {why}"))
        };

        let mut new = at(0)?;
        blame(Mistake::RestoreFails, || new.restore(last, &data))?;
        blame(Mistake::OmitsField, || continues(new))?;

        let mut used = at(old)?;
        blame(Mistake::KeepsOldState, || {
            used.restore(last, &data).and_then(|()| continues(used))
        })?;

        let (mut new, mut used, mut file) = (at(0)?, at(old)?, Vec::new());
        blame(Mistake::WrongFrozenState, || {
            frozen.write_to(&mut file).map_err(|why| why.to_string())?;
            new.restore_from(last, &file).and_then(|()| continues(new))
        })?;
        blame(Mistake::KeepsOldState, || {
            used.restore_from(last, &file)?;
            continues(used)
        })
    }

    /// Applies the entries up to `last`, and checks the replies.
    fn advance(&self, instance: &mut Instance<M>, last: usize) -> Result<(), String> {
        let first = instance.applied + 1;
        let replies = instance.apply(&self.log[first - 1..last]);
        let mut numbered = (first..).zip(&replies);
        numbered.try_for_each(|(index, reply)| self.check_reply(index, reply))
    }

    fn check_reply(&self, index: usize, reply: &Reply) -> Result<(), String> {
        if self.replies[index - 1] == *reply {
            return Ok(());
        }
        let other = self.describe(index, Some(reply));
        Err(format!(
            "the replies to entry {index} differ.{}\nThe other instance:\n  {index}: {}",
            self.last_commands(index),
            other.unwrap_or_else(|| format!("{reply:?}"))
        ))
    }

    /// Formats the last few commands up to index `last`, with the reference instance's replies.
    fn last_commands(&self, last: usize) -> String {
        let line = |index: usize| Some((index, self.describe(index, self.replies.get(index - 1))?));
        let lines: Vec<_> = (1..=last)
            .rev()
            .filter_map(line)
            .take(LAST_COMMANDS)
            .collect();
        let mut text = String::from("\nThe last commands, by log index:");
        for (index, line) in lines.iter().rev() {
            let _ = write!(text, "\n  {index}: {line}");
        }
        text
    }

    /// Formats the command at `index` together with `reply`. Returns `None` if the entry is no
    /// command of a client or a timer, or if its session rejected it.
    fn describe(&self, index: usize, reply: Option<&Reply>) -> Option<String> {
        let entry = &self.log[index - 1];
        let command = match &entry.payload {
            // Clients use sessions, so this is a timer's command, unless it upgrades the service.
            Payload::Command(command) if !is_upgrade(command) => command,
            _ => call(entry)?.1,
        };
        let plain = || format!("\"{}\"", command.escape_ascii());
        match reply {
            Some(Reply::Session(SessionReply::Done(reply)) | Reply::Command(reply)) => {
                let text = catch(|| (self.service.describe)(command, reply));
                Some(text.unwrap_or_else(|_| plain()))
            }
            Some(_) => None,
            None => Some(plain()),
        }
    }
}

/// If the entry holds a client command, returns `((session ID, sequence number), command)`.
fn call(entry: &Entry) -> Option<((u64, u64), &Bytes)> {
    let Payload::Session(request) = &entry.payload else {
        return None;
    };
    match &**request {
        SessionRequest::Call {
            session,
            sequence,
            command,
            ..
        } => Some(((*session, *sequence), command)),
        _ => None,
    }
}

/// Whether `command` is an upgrade or a request for one. These differ only in their seals.
fn is_upgrade(command: &[u8]) -> bool {
    let upgrade = typed::encode_upgrade(1);
    command.len() == upgrade.len() && command.starts_with(&upgrade[..upgrade.len() / 2])
}

fn text((mistake, evidence): Finding) -> String {
    format!("{}\nEvidence: {evidence}", mistake.sentence())
}
