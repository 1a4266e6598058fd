//! [`Node`]: the handle of a running node.

mod futures;

use std::any::{Any, TypeId};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;

use self::futures::or_stopped;
use super::apply_pause::APPLY_PAUSE;
use super::events::log_start;
use super::watches::WaitCondition;
use super::{
    Batch, ChangeError, Config, ConfigError, Decided, Inbox, Leadership, MIN_PAYLOAD, Metrics,
    NodeState, NodeThreads, Proposal, ProposeError, ReadError, Responder, SessionCall, StartError,
    StateMachine, Status, Stopped, Storage, StorageError, TransferError, Transport, WaitError,
};
use crate::lock::sync::{JoinHandle, spawn};
use crate::lock::{Monitor, Observer};
use crate::raft::{Change, NodeId, Payload, Position, Raft, RoleKind, SessionRequest, StepContext};
use crate::{Outside, ThreadActivity};

/// A running node of a cluster.
///
/// All methods can be called from any thread. Those that wait have a counterpart for async code,
/// whose name ends in `_async`. Dropping the handle shuts the node down.
pub struct Node {
    shared: Arc<NodeThreads>,
    /// The threads that are not yet joined. Locked only to add or remove one.
    joinable: Mutex<Vec<JoinHandle>>,
}

impl Node {
    /// Starts a node: loads the contents of `storage`, and spawns the election thread, the leader
    /// thread, the disk thread, the apply thread, and the threads that `transport` needs to
    /// receive. The number of threads does not depend on the size of the cluster. `state_machine`
    /// must be freshly created: the node restores the latest snapshot into it, if there is one, and
    /// replays the log after it.
    ///
    /// If the storage is new, the node first writes the [members](Config::members) to it.
    ///
    /// # Errors
    /// If the settings are invalid, the storage cannot be read or belongs to a cluster with other
    /// members, the transport cannot start, or the system cannot create a thread. No thread keeps
    /// running then.
    pub fn start(
        config: Config,
        storage: impl Storage + 'static,
        transport: impl Transport + 'static,
        state_machine: impl StateMachine + 'static,
    ) -> Result<Node, StartError> {
        Node::start_observed(config, storage, transport, state_machine, None)
    }

    /// As [`start`](Node::start), with an `observer` of each critical section, for traces. The node
    /// calls the observer with the lock held, so it must only take notes: its cost is added to
    /// every critical section.
    ///
    /// # Errors
    /// As [`start`](Node::start).
    pub fn start_observed(
        config: Config,
        storage: impl Storage + 'static,
        transport: impl Transport + 'static,
        state_machine: impl StateMachine + 'static,
        observer: Option<Arc<dyn Observer<NodeState>>>,
    ) -> Result<Node, StartError> {
        Node::run(Node::assemble(
            config,
            storage,
            transport,
            state_machine,
            observer,
        )?)
    }

    /// All of a start except its threads, which are more than a model can run at once.
    #[doc(hidden)]
    pub fn assemble(
        config: Config,
        mut storage: impl Storage + 'static,
        transport: impl Transport + 'static,
        state_machine: impl StateMachine + 'static,
        observer: Option<Arc<dyn Observer<NodeState>>>,
    ) -> Result<Arc<NodeThreads>, StartError> {
        let mut settings = config.validate()?;
        settings.max_payload = transport.max_payload();
        if settings.max_payload < MIN_PAYLOAD {
            let max_payload = settings.max_payload;
            return Err(ConfigError::MessagesTooSmall { max_payload }.into());
        }
        let outside = Outside::caller();
        let snapshots = storage.snapshot_store();
        let log_reader = snapshots.as_ref().and_then(|_| storage.log_reader());
        let mut stored = storage.load(&outside)?;
        if !stored.is_whole() {
            let why = "the log that it loads does not begin where its snapshot ends";
            return Err(StorageError::new(why).into());
        }
        settings.members = stored.founded_by(&settings.members)?;
        if stored.founders.is_none() {
            // Before the node sends its first message.
            let first = Batch::new(stored.hard_state).with_founders(settings.members.clone());
            storage.write(&outside, first)?;
        }
        stored.identity = storage.identity(&outside)?;
        let mut random = match config.seed {
            Some(seed) => fastrand::Rng::with_seed(seed),
            None => fastrand::Rng::with_seed(system_random()?),
        };
        let at = StepContext {
            now: config.clock.now(),
            random: random.u64(..),
        };
        let snapshot_length = stored.snapshot_length.unwrap_or_default();
        let mut raft = Raft::new(at, settings, stored);
        if let Some(limits) = transport.long_messages() {
            raft.allow_long_messages(limits);
        }
        if transport.checks_processes() {
            raft.allow_process_checks();
        }
        if let Some(snapshots) = &snapshots {
            raft.store_snapshots(snapshot_length, snapshots.partial());
        }
        if log_reader.is_some() {
            raft.read_log_from_disk();
        }
        // Random even with a seed: a late answer to a read from before a restart must not match a
        // read from after it.
        raft.number_reads_from(system_random()?);
        // The unit state machine has no code that could hold up the thread that calls it.
        let is_unit = state_machine.type_id() == TypeId::of::<()>();
        let machine = Box::new(state_machine);
        log_start(&outside, &raft);
        let mut state = NodeState::new(raft, Box::new(storage), machine, random.u64(..));
        state.run_user_code_apart(!is_unit);
        if !config.clock.is_manual() {
            state.allow_apply_pauses(APPLY_PAUSE);
        }
        let mut monitor = Monitor::with_clock(state, config.clock);
        if let Some(observer) = observer {
            monitor = monitor.observed_by(observer);
        }
        let mut threads = NodeThreads::new(monitor, config.id, Arc::new(transport));
        if let Some(snapshots) = snapshots {
            threads = threads.with_snapshot_store(snapshots);
        }
        if let Some(reader) = log_reader {
            threads = threads.with_log_reader(reader);
        }
        Ok(Arc::new(threads))
    }

    /// Starts the threads of a node. [`Node::start`] calls this; models build the [`NodeThreads`]
    /// themselves.
    ///
    /// # Errors
    /// If the transport cannot start or the system cannot create a thread.
    pub fn run(shared: Arc<NodeThreads>) -> Result<Node, StartError> {
        let node = Node::over(shared.clone());
        // If one of these fails, dropping `node` stops and joins the threads before it.
        node.spawn("election", NodeThreads::election_loop)?;
        node.spawn("leader", NodeThreads::leader_loop)?;
        node.spawn("disk", NodeThreads::disk_loop)?;
        node.spawn("apply", NodeThreads::apply_loop)?;
        if node.shared.has_snapshot_store() {
            node.spawn("snapshot", NodeThreads::snapshot_loop)?;
            node.spawn("transfer", NodeThreads::transfer_loop)?;
        }
        shared.transport().start(Inbox::new(shared.clone()))?;
        Ok(node)
    }

    /// A handle without threads, for models, which run only some of the loops. Dropping the handle
    /// stops the node.
    pub fn over(shared: Arc<NodeThreads>) -> Node {
        Node {
            shared,
            joinable: Mutex::default(),
        }
    }

    fn spawn(
        &self,
        name: &'static str,
        body: fn(&NodeThreads, &mut Outside),
    ) -> Result<(), StartError> {
        let shared = self.shared.clone();
        let thread = spawn(name, move || body(&shared, &mut Outside::claim(name)))
            .map_err(StartError::Thread)?;
        self.joinable().push(thread);
        Ok(())
    }

    /// Proposes a command to the cluster and returns at once; [`Proposal::wait`] returns the reply
    /// of the state machine. Any number of proposals may be in progress, from any number of
    /// threads.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use biglock::{Config, LocalNetwork, MemoryStorage, Node, kv};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let (transport, store) = (LocalNetwork::new().transport(1), kv::KvStore::new());
    /// let node = Node::start(Config::new(1, [1]), MemoryStorage::new(), transport, store)?;
    /// node.wait_for_leader(Duration::from_secs(10))?;
    /// let reply = node.propose(b"anything".as_slice())?.wait()?;
    /// # node.shutdown()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If this node cannot propose the command, usually because it is not the leader. The command
    /// is in no log then.
    #[doc(alias = "Apply")]
    #[doc(alias = "client_write")]
    pub fn propose(&self, command: impl Into<Bytes>) -> Result<Proposal, ProposeError> {
        let (caller, awaited) = Responder::promise();
        self.propose_one(Payload::Command(command.into()), caller)?;
        Ok(Proposal(awaited))
    }

    /// Proposes a command, and calls `then` with its outcome. The apply thread runs `then`,
    /// so the next commands wait for it: keep it short.
    ///
    /// # Errors
    /// As [`propose`](Node::propose); `then` is not called then.
    pub fn propose_then(
        &self,
        command: impl Into<Bytes>,
        then: impl FnOnce(&Outside, Decided) + Send + 'static,
    ) -> Result<(), ProposeError> {
        self.propose_one(Payload::Command(command.into()), Responder::call(then))
    }

    /// Proposes a request to a client session. A command that is sent again with the same sequence
    /// number runs once, and returns the same reply (section 8; dissertation, 6.3).
    ///
    /// # Errors
    /// As [`propose`](Node::propose).
    pub fn call(&self, request: SessionRequest) -> Result<SessionCall, ProposeError> {
        let (caller, awaited) = Responder::promise();
        self.propose_one(Payload::Session(request.into()), caller)?;
        Ok(SessionCall(awaited))
    }

    fn propose_one(
        &self,
        payload: Payload,
        caller: Responder<Decided>,
    ) -> Result<(), ProposeError> {
        let mut outside = Outside::caller();
        self.shared.propose(&mut outside, [(payload, caller)]).1
    }

    /// Proposes several commands in one critical section, and in as few messages as possible.
    /// Returns the proposals that were made, in order, and the error of the first refused command.
    /// The commands after a refused one are not proposed.
    pub fn propose_all<C: Into<Bytes>>(
        &self,
        commands: impl IntoIterator<Item = C>,
    ) -> (Vec<Proposal>, Result<(), ProposeError>) {
        // The iterator is the caller's code: it runs before the lock is taken.
        let commands = commands.into_iter();
        let many = commands.size_hint().0;
        let (mut proposals, mut awaited) = (Vec::with_capacity(many), Vec::with_capacity(many));
        for command in commands {
            let (caller, one) = Responder::promise();
            proposals.push((Payload::Command(command.into()), caller));
            awaited.push(Proposal(one));
        }
        let mut outside = Outside::caller();
        let (many, result) = self.shared.propose(&mut outside, proposals);
        awaited.truncate(many);
        (awaited, result)
    }

    /// The length of the longest command that can be proposed, in bytes.
    pub fn max_command_bytes(&self) -> usize {
        self.shared.max_command(&mut Outside::caller())
    }

    /// The former name of [`Node::max_command_bytes`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `Node::max_command_bytes`")]
    pub fn max_command(&self) -> usize {
        self.max_command_bytes()
    }

    /// Makes a read linearizable (section 8; dissertation, 6.4): when this returns, the state
    /// machine of this node has applied every command that was committed before the call. Works on
    /// any node. It costs a message to the leader, and writes nothing to the log. It always
    /// returns.
    ///
    /// # Errors
    /// If no leader answers for several election timeouts, too many reads are waiting, or the node
    /// stops.
    #[doc(alias = "ReadIndex")]
    #[doc(alias = "VerifyLeader")]
    #[doc(alias = "ensure_linearizable")]
    pub fn read_barrier(&self) -> Result<(), ReadError> {
        let mut outside = Outside::caller();
        let (caller, awaited) = Responder::promise();
        self.shared.read(&mut outside, caller)?;
        awaited.wait(&outside).unwrap_or(Err(ReadError::NoLeader))
    }

    /// The former name of [`Node::read_barrier`].
    ///
    /// # Errors
    /// As [`read_barrier`](Node::read_barrier).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `Node::read_barrier`")]
    pub fn read(&self) -> Result<(), ReadError> {
        self.read_barrier()
    }

    /// Takes a snapshot of the state machine now, independently of
    /// [`Config::snapshot_after_bytes`], and removes the entries that it contains from the log.
    /// Returns the last entry that the snapshot contains, once the snapshot is durable. If nothing
    /// was applied since the latest snapshot, returns that one. A node that does not know the
    /// members of its cluster yet ([`Config::joining`]) takes no snapshot.
    ///
    /// # Errors
    /// If the node stops.
    pub fn snapshot(&self) -> Result<Position, Stopped> {
        let mut outside = Outside::caller();
        let (caller, awaited) = Responder::promise();
        self.shared.snapshot(&mut outside, caller)?;
        awaited.wait(&outside).unwrap_or(Err(Stopped::Shutdown))
    }

    /// Adds, promotes, demotes or removes one node (dissertation, 4.1). Call it on the leader. It
    /// returns when the change is committed. A new leader first waits until an entry of its term is
    /// committed. [`move_member`](Node::move_member) gives a member another address.
    ///
    /// To add a node, start it with [`Config::joining`], add it here as a learner, and promote it.
    /// `Promote` waits a few election timeouts until the learner has caught up. After that it fails
    /// with [`CatchingUp`](crate::raft::ChangeRefused::CatchingUp), which contains the number of
    /// missing entries; call it again.
    ///
    /// A change after which the cluster could stop is refused: a learner that does not reply is not
    /// promoted, and a voter is neither removed nor demoted unless a majority of the others
    /// replies. [`force_change_members`](Node::force_change_members) makes such a change.
    ///
    /// # Errors
    /// If the change cannot begin, or if it began and is not known to be committed.
    #[doc(alias = "add_learner")]
    #[doc(alias = "change_membership")]
    #[doc(alias = "ProposeConfChange")]
    #[doc(alias = "AddVoter")]
    #[doc(alias = "AddNonvoter")]
    #[doc(alias = "DemoteVoter")]
    #[doc(alias = "RemoveServer")]
    pub fn change_members(&self, change: &Change) -> Result<(), ChangeError> {
        self.make_change(change, false)
    }

    /// Transfers the leadership to another voter (dissertation, 3.10), and returns when that node
    /// is the leader. Call it on the leader. Until then nothing can be proposed. If the other node
    /// does not win an election within the longest election timeout, this node stays the leader. A
    /// transfer to a node that does not reply or lacks many entries is refused;
    /// [`force_transfer_leadership`](Node::force_transfer_leadership) tries it.
    ///
    /// # Errors
    /// If the transfer cannot begin, fails, or the node stops.
    #[doc(alias = "LeadershipTransfer")]
    #[doc(alias = "MoveLeader")]
    pub fn transfer_leadership(&self, to: u64) -> Result<Leadership, TransferError> {
        self.shared.transfer(&mut Outside::caller(), NodeId(to))
    }

    /// The state of the node. Does not wait for disk or network.
    #[doc(alias = "Stats")]
    pub fn status(&self) -> Status {
        self.shared.status(&mut Outside::caller())
    }

    /// What the node has counted since it started, and its current numbers, for a metrics system.
    /// Does not wait for disk or network.
    pub fn metrics(&self) -> Metrics {
        self.shared.metrics(&mut Outside::caller())
    }

    /// Whether this node is the leader of its current term. Another node may already lead a later
    /// term: use [`read_barrier`](Node::read_barrier) before a read. A stopped node does not lead.
    pub fn is_leader(&self) -> bool {
        self.shared.role(&mut Outside::caller()).0 == RoleKind::Leader
    }

    /// The current term and its leader, as known to this node.
    #[doc(alias = "leader")]
    #[doc(alias = "LeaderWithID")]
    #[doc(alias = "current_leader")]
    pub fn leadership(&self) -> Leadership {
        self.shared.role(&mut Outside::caller()).1
    }

    /// Waits until this node knows a leader.
    ///
    /// # Errors
    /// [`WaitError::TimedOut`] after `timeout`, [`WaitError::Stopped`] if the node stops first.
    pub fn wait_for_leader(&self, timeout: Duration) -> Result<Leadership, WaitError> {
        let known = |leadership: Leadership| leadership.leader.is_some();
        let mut outside = Outside::caller();
        self.shared
            .await_leadership(&mut outside, Some(timeout), known)
    }

    /// Waits until the leadership differs from `seen`: until the term or its leader has changed.
    /// The comparison runs under the lock, so a change before the call is not missed. A change that
    /// is reverted before this thread wakes may be missed.
    ///
    /// # Errors
    /// [`WaitError::TimedOut`] after `timeout`, if there is one; [`WaitError::Stopped`] if the node
    /// stops first.
    #[doc(alias = "LeaderCh")]
    pub fn wait_for_change(
        &self,
        seen: Leadership,
        timeout: Option<Duration>,
    ) -> Result<Leadership, WaitError> {
        let changed = |leadership: Leadership| leadership != seen;
        let mut outside = Outside::caller();
        self.shared.await_leadership(&mut outside, timeout, changed)
    }

    /// Waits until the state machine of this node has applied the entry with this index, for at
    /// most `timeout` of the machine's time. A client that has seen a reply on one node can read
    /// its own write on another one in this way, without a message to the leader.
    ///
    /// # Errors
    /// [`WaitError::TimedOut`] after `timeout`, [`WaitError::Stopped`] if the node stops first.
    #[doc(alias = "Barrier")]
    #[doc(alias = "applied_index_at_least")]
    pub fn wait_for_applied(&self, index: u64, timeout: Duration) -> Result<(), WaitError> {
        let mut outside = Outside::caller();
        let applied = self
            .shared
            .watch(&mut outside, WaitCondition::Applied(index));
        let seen = applied.wait_for(&outside, timeout);
        or_stopped(seen.map_err(|_| WaitError::TimedOut)?)?;
        Ok(())
    }

    /// Waits until the node has stopped, and returns the reason.
    pub fn wait_until_stopped(&self) -> Stopped {
        let mut outside = Outside::caller();
        loop {
            let never = self.shared.await_leadership(&mut outside, None, |_| false);
            if let Err(WaitError::Stopped(why)) = never {
                return why;
            }
        }
    }

    /// The activity of each thread of the node. Does not take the lock, so it returns even if a
    /// thread never releases it.
    pub fn threads(&self) -> Vec<ThreadActivity> {
        self.shared.threads()
    }

    /// The value that the node's threads share: for model checkers, and to advance a
    /// [manual clock](crate::Clock::manual) with `internals().monitor().tick(..)`.
    pub fn internals(&self) -> &NodeThreads {
        &self.shared
    }

    /// The former name of [`Node::internals`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `Node::internals`")]
    pub fn engine(&self) -> &NodeThreads {
        self.internals()
    }

    /// Shuts the node down: every waiting call returns [`Stopped::Shutdown`]. When this returns,
    /// all threads have ended, and a write in progress is complete. The storage contains everything
    /// that the node has acknowledged. It can be called more than once and from several threads:
    /// the first call does the work, the others return at once, perhaps before the first is done.
    ///
    /// A leader first transfers its leadership to the first voter that confirms the complete log,
    /// so that the cluster hardly notices. It waits for that until the shortest election timeout
    /// has passed, and a second at most. Dropping the handle stops the node without a transfer.
    ///
    /// # Errors
    /// The reason, if the node had already stopped for another reason.
    pub fn shutdown(&self) -> Result<(), Stopped> {
        self.hand_over(&mut Outside::caller());
        self.end()
    }

    /// Stops the node at once.
    fn end(&self) -> Result<(), Stopped> {
        let mut outside = Outside::caller();
        let before = self.shared.stop(&mut outside, Stopped::Shutdown);
        let threads = std::mem::take(&mut *self.joinable());
        if !threads.is_empty() {
            for thread in threads {
                // A thread that drops its own node cannot join itself. It ends when it returns.
                if !thread.is_current() {
                    thread.join();
                }
            }
            self.shared.transport().stop(&outside);
            // Closed here and not when the last handle is dropped, so that the caller can open the
            // storage again.
            drop(self.shared.take_storage(&mut outside));
        }
        match before {
            None | Some(Stopped::Shutdown) => Ok(()),
            Some(why) => Err(why),
        }
    }

    pub(super) fn joinable(&self) -> MutexGuard<'_, Vec<JoinHandle>> {
        self.joinable.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").finish_non_exhaustive()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // A reason for an earlier stop is of no interest here.
        let _ = self.end();
    }
}

/// A number from the system's random source. The program may have seeded that of `fastrand`.
fn system_random() -> Result<u64, StorageError> {
    getrandom::u64()
        .map_err(|why| StorageError::new(format!("can't read the system's random source: {why}")))
}
