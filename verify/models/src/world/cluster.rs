//! Runs a whole cluster on one thread. Instead of spawning each node's background threads, it runs
//! their loops itself, one iteration at a time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use biglock::node::NodeThreads;
use biglock::raft::ProcessCheck;
use biglock::{Change, Inbox, Message, Node, NodeId, Outside, RoleKind, Term, Time};

use super::started::{HEARTBEAT, Host};
use super::{Due, Loops, THREADS, TIMEOUT, World};
use crate::checker;

/// The maximum number of steps (loop iterations and deliveries) without the clock advancing. No
/// event causes this much work, so reaching the limit indicates a livelock.
const MAX_ITERATIONS: usize = 500;

/// A node of the cluster, with its fake environment and the state of its threads' loops.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) node: Arc<Node>,
    pub(crate) host: Host,
    threads: Arc<NodeThreads>,
    loops: Arc<Mutex<Loops>>,
}

impl Member {
    fn start(id: u64, host: Host, initial_size: u64) -> Member {
        Member::over(id, host.assemble(initial_size), host)
    }

    pub(super) fn over(id: u64, threads: Arc<NodeThreads>, host: Host) -> Member {
        let node = Arc::new(Node::over(threads.clone()));
        Member {
            id,
            node,
            host,
            threads,
            loops: Arc::default(),
        }
    }

    /// Stops the cluster from running the node thread named `thread`, so that the caller can run
    /// that thread's next loop iteration itself.
    pub(crate) fn reserve(&self, thread: &'static str) {
        self.loops().reserved.push(thread);
    }

    /// Whether the next loop iteration of `thread` has been claimed with `reserve`.
    pub(crate) fn is_reserved(&self, thread: &'static str) -> bool {
        self.loops().reserved.contains(&thread)
    }

    /// Runs one loop iteration of the node thread named `thread`, and undoes any `reserve` call for
    /// it. `loops` is not locked during the iteration, so the node's other threads can run
    /// concurrently.
    pub(crate) fn run_once(&self, thread: &'static str) {
        let exchange = |own: &mut Loops| match thread {
            "election" => std::mem::swap(&mut own.ballot, &mut self.loops().ballot),
            "transfer" => std::mem::swap(&mut own.open, &mut self.loops().open),
            _ => {}
        };
        let mut own = Loops::default();
        exchange(&mut own);
        own.run_once(thread, &self.threads);
        exchange(&mut own);
        self.release(thread);
    }

    /// Undoes `reserve`, so that the cluster runs the node thread named `thread` again.
    pub(crate) fn release(&self, thread: &'static str) {
        self.loops().reserved.retain(|other| *other != thread);
    }

    /// Delivers these messages as one batch, as the UDP transport does.
    pub(crate) fn deliver(&self, batch: Vec<Message>) {
        let inbox = Inbox::new(self.threads.clone());
        let dropped = inbox.deliver_unproven(&mut Outside::claim("receiver"), batch);
        assert_eq!(dropped, (0, None), "a message of a correct node is dropped");
    }

    /// Tells the node's failure detector that the process probed by `check` has exited.
    pub(crate) fn report_end(&self, check: ProcessCheck) {
        let outside = &mut Outside::claim("process checks");
        Inbox::new(self.threads.clone()).process_ended(outside, check);
    }

    /// The current time on the node's clock.
    pub(crate) fn now(&self) -> Time {
        self.threads.monitor().clock().now()
    }

    /// Advances the node's clock.
    pub(crate) fn tick(&self, by: Duration) {
        let outside = &mut Outside::claim("time");
        self.threads.monitor().tick(outside, self.now() + by);
    }

    /// Makes the node drop applied entries from memory, so that it has to serve a lagging follower
    /// from its log file or its snapshot.
    pub(crate) fn keep_log_on_disk_only(&self) {
        let (monitor, outside) = (self.threads.monitor(), &mut Outside::claim("operator"));
        monitor.enter(outside, "limit the log", |section| {
            section.raft.limit_log_memory_to(0)
        });
    }

    fn loops(&self) -> MutexGuard<'_, Loops> {
        self.loops.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) members: Vec<Member>,
    /// A node thread that the cluster never runs, because the model runs it as a separate loom
    /// thread. Given as (node ID, thread name).
    pub(crate) apart: Option<(u64, &'static str)>,
    /// If set, messages to this node are collected in the vector instead of being delivered.
    pub(crate) withheld: Option<(NodeId, Vec<Message>)>,
    /// If set, messages to and from this node are delivered before all others.
    pub(crate) nearest: Option<NodeId>,
    /// Whether other threads of the model are blocked, for example in calls to a node. Any step of
    /// the cluster might wake such a thread, so the cluster then yields after each step. While loom
    /// is exploring interleavings, `before_sleepers` must be set as well.
    pub(crate) has_sleepers: bool,
    /// A hook that runs just before the cluster yields to woken threads. A model can use it to race
    /// those threads against the step that woke them.
    pub(crate) before_sleepers: Option<Box<dyn FnMut() + Send>>,
    /// The number of initial members, which bootstrapped the cluster.
    pub(crate) initial_size: u64,
    due: Vec<Due>,
    in_transit: Vec<Message>,
    /// Undelivered failure detector results, as (ID of the probing node, probe). Each of these
    /// probes found that its target had stopped.
    reports: Vec<(u64, ProcessCheck)>,
}

impl Cluster {
    /// Starts nodes `1..=size`, and advances their clocks to node 1's first election deadline.
    pub(crate) fn new(world: &World, size: u64) -> Cluster {
        let member = |id| Member::start(id, Host::new(world, id), size);
        let mut cluster = Cluster::of(world, (1..=size).map(member).collect(), size);
        cluster.tick(TIMEOUT);
        cluster
    }

    pub(super) fn of(world: &World, members: Vec<Member>, initial_size: u64) -> Cluster {
        Cluster {
            world: world.clone(),
            due: vec![Due::default(); members.len()],
            members,
            apart: None,
            withheld: None,
            nearest: None,
            has_sleepers: false,
            before_sleepers: None,
            initial_size,
            in_transit: Vec::new(),
            reports: Vec::new(),
        }
    }

    /// Starts nodes `1..=size`, and runs them until node 1 is leader and has committed its first
    /// entries.
    pub(crate) fn elect(world: &World, size: u64) -> Cluster {
        let mut cluster = Cluster::new(world, size);
        let is_led = cluster.pass_until(|cluster| cluster.member(1).host.view().applied > 0);
        assert!(is_led, "a new cluster elects a leader");
        cluster
    }

    /// Starts a new node and asks `leader` to add it as a learner, without waiting for the result.
    pub(crate) fn join(&mut self, leader: u64) {
        let id = self.members.len() as u64 + 1;
        let member = Member::start(id, Host::new(&self.world, id), self.initial_size);
        member.tick(self.member(leader).now().since(Time::ZERO));
        self.members.push(member);
        self.due.push(Due::default());
        let (id, address) = (NodeId(id), String::new());
        let change = Change::AddLearner { id, address };
        drop(
            self.member(leader)
                .node
                .change_members_async(&change)
                .started(),
        );
    }

    /// Asks the leader, which must be node 1, to add a new learner. The link between the two is cut
    /// during the change, so the learner's log stays empty.
    pub(crate) fn add_learner(&mut self) {
        self.world.cut(1, self.members.len() as u64 + 1);
        self.join(1);
        self.settle();
        self.world.mend();
    }

    /// The running leader with the highest term, if any.
    pub(crate) fn leader(&self) -> Option<&Member> {
        let views = self
            .members
            .iter()
            .map(|member| (member, member.host.view()));
        let leaders = views.filter(|(_, view)| view.role == RoleKind::Leader && !view.stopped);
        Some(leaders.max_by_key(|(_, view)| view.hard_state.term)?.0)
    }

    /// Restarts a stopped node from its disk, without resetting its clock.
    pub(crate) fn restart(&mut self, id: u64) {
        let (at, host) = (id as usize - 1, self.member(id).host.restarted());
        self.members[at] = Member::start(id, host, self.initial_size);
        self.members[at].tick(Duration::ZERO);
        self.collect(at);
    }

    pub(crate) fn member(&self, id: u64) -> &Member {
        &self.members[id as usize - 1]
    }

    /// Advances the clocks of all nodes.
    pub(crate) fn tick(&mut self, by: Duration) {
        for at in 0..self.members.len() {
            self.members[at].tick(by);
            self.collect(at);
        }
        if self.has_sleepers {
            self.refresh();
        }
    }

    /// Advances all clocks to the current time of node `of`. Clocks that are ahead stay unchanged.
    pub(crate) fn follow_clock(&self, of: u64) {
        let now = self.member(of).now();
        let late = self.members.iter().filter(|member| member.now() < now);
        late.for_each(|member| member.tick(now.since(member.now())));
    }

    /// Yields to any model threads that have been woken, then collects the pending work and
    /// outgoing messages of all nodes. This takes no lock that loom can see, so it must not race
    /// with another thread.
    pub(crate) fn refresh(&mut self) {
        self.before_sleepers.iter_mut().for_each(|run| run());
        if self.has_sleepers {
            checker::yield_now();
        }
        (0..self.members.len()).for_each(|at| self.collect(at));
    }

    /// Collects the pending work, outgoing messages and failure detector probes of `members[at]`.
    ///
    /// Call this right after one of the node's critical sections. Loom does not track the data that
    /// is accessed here, so it would not explore races on that data. Directly after a critical
    /// section, the accesses are reordered together with that section.
    fn collect(&mut self, at: usize) {
        let Member { id, host, .. } = &self.members[at];
        self.due[at] = host.due();
        self.in_transit.extend(self.world.held(*id));
        let is_own = |(asker, _): &mut (NodeId, _)| asker.0 == *id;
        for (_, check) in self.world.facts().questions.extract_if(.., is_own) {
            if self.members[check.node.0 as usize - 1].host.view().stopped {
                self.reports.push((*id, check));
            }
        }
    }

    /// Advances all clocks, then delivers messages and runs the nodes' threads until all are idle.
    pub(crate) fn pass(&mut self, by: Duration) {
        self.tick(by);
        self.work_until(|_| false);
    }

    /// Delivers messages and runs the nodes' threads until `done` holds or all nodes are idle.
    /// Returns whether `done` holds.
    pub(crate) fn work_until(&mut self, done: impl Fn(&Cluster) -> bool) -> bool {
        for _ in 0..MAX_ITERATIONS {
            if done(self) {
                return true;
            }
            if !self.step() {
                return false;
            }
        }
        panic!("the nodes still have work after {MAX_ITERATIONS} iterations at the same instant");
    }

    /// Runs one loop iteration of a node thread, or else delivers one batch of messages or one
    /// failure detector result. Returns false if there is nothing to do.
    fn step(&mut self) -> bool {
        let is_near =
            |message: &&Message| [Some(message.from), Some(message.to)].contains(&self.nearest);
        let near = self.in_transit.iter().find(is_near);
        if let Some((at, thread)) = self.next_iteration() {
            self.members[at].run_once(thread);
            self.collect(at);
        } else if let Some(first) = near.or(self.in_transit.first()) {
            self.deliver_to(first.to, first.term);
        } else if let Some((id, check)) = self.reports.pop() {
            self.member(id).report_end(check);
            self.collect(id as usize - 1);
        } else {
            return false;
        }
        if self.has_sleepers {
            self.refresh();
        }
        true
    }

    /// Whether no node has work and no message is in transit.
    pub(super) fn is_idle(&self) -> bool {
        let has_ballot = |member: &Member| member.loops().ballot.is_some();
        let has_work = self.next_iteration().is_some() || self.members.iter().any(has_ballot);
        !has_work && self.in_transit.is_empty() && self.reports.is_empty()
    }

    /// Turns node 3 into a lagging follower: it misses some commands, which the leader (node 1)
    /// then drops from memory. The leader will have to read them from its on-disk log or, if
    /// `snapshot` is true, send a snapshot of several chunks.
    pub(crate) fn leave_behind(&mut self, snapshot: bool) {
        const LONG: &str = match str::from_utf8(&[b'x'; 3000]) {
            Ok(text) => text,
            Err(_) => "",
        };
        let leader = self.member(1).node.clone();
        self.member(1).keep_log_on_disk_only();
        self.world.cut(1, 3);
        // Two rounds are needed: after the first snapshot, the storage still keeps the entries that
        // a lagging follower needs. Only the second snapshot discards them.
        for commands in [&["a", LONG][..], &[&LONG[1..]]] {
            commands.iter().for_each(|command| self.propose(command));
            self.settle();
            if snapshot {
                drop(leader.snapshot_async().started());
                self.settle();
            }
        }
        self.world.mend();
    }

    /// Returns the index in `in_transit` of the first message of type `kind` to node `to`.
    pub(crate) fn find_message(&self, to: u64, kind: &str) -> Option<usize> {
        let is_wanted = |message: &Message| message.to == NodeId(to) && message.body.name() == kind;
        self.in_transit.iter().position(is_wanted)
    }

    /// Cuts every link except those between `hub` and each of `peers`. Messages in transit on the
    /// cut links are lost.
    pub(crate) fn connect_only(&mut self, hub: u64, peers: &[u64]) {
        let is_linked = |a, b| a == hub && peers.contains(&b) || b == hub && peers.contains(&a);
        for from in &self.members {
            for to in &self.members {
                self.world
                    .set_cut(from.id, to.id, !is_linked(from.id, to.id));
            }
        }
        self.refresh();
        self.in_transit
            .retain(|message| is_linked(message.from.0, message.to.0));
    }

    /// A copy of the in-transit message at index `place`.
    pub(crate) fn copy_message(&self, place: usize) -> Message {
        self.in_transit[place].clone()
    }

    /// Removes and returns the in-transit message at index `place`.
    pub(crate) fn take_message(&mut self, place: usize) -> Message {
        self.in_transit.remove(place)
    }

    /// Whether the failure detector of node `id` has an undelivered report that a peer has exited.
    pub(crate) fn has_report(&self, id: u64) -> bool {
        self.reports.iter().any(|(asker, _)| *asker == id)
    }

    /// Takes the next "peer has exited" report that is waiting to be delivered to node `id`.
    pub(crate) fn take_report(&mut self, id: u64) -> Option<ProcessCheck> {
        let place = self.reports.iter().position(|(asker, _)| *asker == id)?;
        Some(self.reports.remove(place).1)
    }

    /// Whether this thread of a node has work.
    pub(crate) fn has_work(&self, id: u64, thread: &str) -> bool {
        self.threads_with_work(id as usize - 1)
            .any(|name| name == thread)
    }

    fn threads_with_work(&self, at: usize) -> impl Iterator<Item = &'static str> {
        let member = &self.members[at];
        let times = member.loops().times(self.due[at]);
        let now = member.now();
        let is_due = move |(_, due): &(_, Option<Time>)| due.is_some_and(|due| due <= now);
        let threads = THREADS.into_iter().zip(times).filter(is_due);
        threads.map(|(thread, _)| thread)
    }

    /// Delivers messages and runs the nodes' threads until all are idle, without advancing time.
    pub(crate) fn settle(&mut self) {
        self.pass(Duration::ZERO);
    }

    fn next_iteration(&self) -> Option<(usize, &'static str)> {
        self.members.iter().enumerate().find_map(|(at, member)| {
            let thread = self.threads_with_work(at).find(|thread| {
                self.apart != Some((member.id, thread)) && !member.is_reserved(thread)
            })?;
            Some((at, thread))
        })
    }

    /// Delivers the messages of `term` to node `to` as one batch, as the UDP transport does. A
    /// batch must not mix terms: the node handles it in one critical section, which the
    /// specification checks as a single step.
    fn deliver_to(&mut self, to: NodeId, term: Term) {
        let batch: Vec<Message> = self
            .in_transit
            .extract_if(.., |message| (message.to, message.term) == (to, term))
            .collect();
        if let Some((_, withheld)) = self.withheld.as_mut().filter(|(id, _)| *id == to) {
            return withheld.extend(batch);
        }
        let at = to.0 as usize - 1;
        if let Some(receiver) = self.members.get(at) {
            receiver.deliver(batch);
            self.collect(at);
        }
    }

    /// Runs the cluster until `done` holds, advancing time by one heartbeat interval per round.
    /// Returns false if `done` still does not hold after 40 rounds, which is longer than any of a
    /// node's timeouts.
    pub(crate) fn pass_until(&mut self, done: impl Fn(&Cluster) -> bool) -> bool {
        self.settle();
        for _ in 0..40 {
            if done(self) {
                return true;
            }
            self.pass(HEARTBEAT);
        }
        false
    }

    /// Asserts that each running node has told its transport about its latest membership.
    pub(crate) fn check_transports(&self) {
        for Member { threads, host, .. } in &self.members {
            let outside = &mut Outside::claim("operator");
            let monitor = threads.monitor();
            let members = monitor.enter(outside, "read the members", |state| {
                state.raft.members().clone()
            });
            assert!(
                host.view().stopped || host.members() == Some(members),
                "the transport does not have the latest members"
            );
        }
    }

    /// Proposes `command` on the initial leader (node 1), with a callback that checks the result. A
    /// refusal is ignored.
    pub(crate) fn propose(&self, command: &'static str) {
        let outside = &mut Outside::claim("proposer");
        let _refused = self
            .world
            .propose(&self.member(1).threads, outside, command);
    }

    /// Shuts all nodes down, restarts them from their disks, and asserts that all of them apply a
    /// newly committed entry.
    fn check_restart(&mut self) {
        checker::stop_exploring();
        self.world.run.close();
        let ids = 1..=self.members.len() as u64;
        for id in ids.clone() {
            let _any_reason = self.member(id).node.shutdown();
        }
        self.world.mend();
        ids.for_each(|id| self.restart(id));
        let before = self.world.commit_index();
        let goes_on = self.pass_until(|cluster| {
            let mut members = cluster.members.iter();
            members.all(|member| member.host.view().applied > before)
        });
        assert!(goes_on, "a restarted cluster does not continue");
    }

    /// Runs `script` as one of the model's threads, and `check` after all threads have ended.
    /// Finally asserts that the cluster can restart and commit again.
    pub(crate) fn run(
        self,
        script: impl FnOnce(&mut Cluster) + Send + 'static,
        check: impl FnOnce(&mut Cluster) + Send + 'static,
    ) {
        let world = self.world.clone();
        world.run.forget();
        let cluster = Arc::new(Mutex::new(self));
        let last = cluster.clone();
        world.thread("scheduler", move |_| {
            script(&mut cluster.lock().expect("no other thread uses it"))
        });
        world.finally(move || {
            let mut cluster = last.lock().expect("the script has ended");
            cluster.apart = None;
            check(&mut cluster);
            cluster.check_restart();
        });
    }
}
