//! Takes the turns of all threads of a cluster, one after the other.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use biglock::node::{NodeThreads, OpenSnapshots};
use biglock::raft::Ballot;
use biglock::{Change, Inbox, Message, Node, NodeId, Outside, Term};

use crate::loom::world::{Due, HEARTBEAT, Host, THREADS, TIMEOUT, World};

/// More turns than any event causes.
const MAX_TURNS: usize = 500;

/// The local variables of a node's loops.
#[derive(Default)]
pub(super) struct Loops {
    ballot: Option<Ballot>,
    open: OpenSnapshots,
}

impl Loops {
    /// One iteration of this thread. It waits for work, or until the node stops.
    pub(super) fn turn(&mut self, thread: &'static str, node: &NodeThreads) {
        let outside = &mut Outside::claim(thread);
        let _stopped = match thread {
            "election" => node
                .election_turn(outside, self.ballot.take())
                .map(|next| self.ballot = next),
            "leader" => node.leader_turn(outside),
            "disk" => node.disk_turn(outside),
            "apply" => node.apply_turn(outside),
            "snapshot" => node.snapshot_turn(outside),
            _ => node.transfer_turn(outside, &mut self.open),
        };
    }
}

/// One node, and what surrounds it.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) node: Arc<Node>,
    pub(super) host: Host,
    threads: Arc<NodeThreads>,
}

impl Member {
    fn start(id: u64, host: Host, founders: u64) -> Member {
        let threads = host.assemble(founders);
        let node = Arc::new(Node::over(threads.clone()));
        Member {
            id,
            node,
            host,
            threads,
        }
    }
}

pub(super) struct Cluster {
    pub(super) world: World,
    pub(super) members: Vec<Member>,
    /// A node and a thread of it whose turns another thread of the model takes.
    pub(super) apart: Option<(u64, &'static str)>,
    /// A node whose messages are not delivered, and those messages.
    pub(super) withheld: Option<(NodeId, Vec<Message>)>,
    loops: Vec<Loops>,
    due: Vec<Due>,
    in_transit: Vec<Message>,
}

impl Cluster {
    /// Nodes 1 to `size`. The election deadline of node 1 has just passed.
    pub(super) fn new(world: &World, size: u64) -> Cluster {
        let member = |id| Member::start(id, Host::new(world, id), size);
        let mut cluster = Cluster {
            world: world.clone(),
            members: (1..=size).map(member).collect(),
            apart: None,
            withheld: None,
            due: vec![Due::default(); size as usize],
            in_transit: Vec::new(),
            loops: (1..=size).map(|_| Loops::default()).collect(),
        };
        cluster.tick(TIMEOUT);
        cluster
    }

    /// The same after node 1 was elected and has committed its first entries.
    pub(super) fn led(world: &World, size: u64) -> Cluster {
        let mut cluster = Cluster::new(world, size);
        cluster.settle();
        assert!(
            cluster.member(1).host.view().applied > 0,
            "a new cluster elects a leader"
        );
        cluster
    }

    /// Starts a joining node. Node 1 adds it as a learner, which has received nothing yet.
    pub(super) fn add_learner(&mut self) {
        let id = self.members.len() as u64 + 1;
        let host = Host::new(&self.world, id);
        self.members.push(Member::start(id, host, id - 1));
        self.loops.push(Loops::default());
        self.due.push(Due::default());
        self.world.cut(1, id);
        let (id, address) = (NodeId(id), String::new());
        let change = Change::AddLearner { id, address };
        drop(self.member(1).node.change_members_async(&change));
        self.settle();
        self.world.mend();
    }

    /// Starts a stopped founder again.
    pub(super) fn restart(&mut self, id: u64) {
        let (at, host) = (id as usize - 1, self.member(id).host.restarted());
        self.members[at] = Member::start(id, host, self.members.len() as u64);
        self.loops[at] = Loops::default();
    }

    pub(super) fn member(&self, id: u64) -> &Member {
        &self.members[id as usize - 1]
    }

    /// Moves all clocks.
    pub(super) fn tick(&mut self, by: Duration) {
        for at in 0..self.members.len() {
            let monitor = self.members[at].threads.monitor();
            monitor.tick(&mut Outside::claim("time"), monitor.clock().now() + by);
            self.collect(at);
        }
    }

    /// Takes the work and the messages of a node. It follows a section of that node directly, so
    /// the lock orders it with the other threads of the model.
    fn collect(&mut self, at: usize) {
        let Member { id, host, .. } = &self.members[at];
        self.due[at] = host.due();
        self.in_transit.extend(self.world.held(*id));
    }

    /// Moves all clocks. Then delivers messages and takes turns until no node has work.
    pub(super) fn pass(&mut self, by: Duration) {
        self.tick(by);
        for _ in 0..MAX_TURNS {
            if let Some((at, thread)) = self.next_turn() {
                self.loops[at].turn(thread, &self.members[at].threads);
                self.collect(at);
            } else if let Some(first) = self.in_transit.first() {
                self.deliver_to(first.to, first.term);
            } else {
                return;
            }
        }
        panic!("the nodes still have work after {MAX_TURNS} turns in which no time has passed");
    }

    /// The same without moving the clocks.
    pub(super) fn settle(&mut self) {
        self.pass(Duration::ZERO);
    }

    fn next_turn(&self) -> Option<(usize, &'static str)> {
        self.members.iter().enumerate().find_map(|(at, member)| {
            let Due {
                counting,
                mut threads,
            } = self.due[at];
            if self.loops[at].ballot.is_some() {
                threads[0] = counting;
            }
            let now = member.threads.monitor().clock().now();
            let (thread, _) = THREADS.into_iter().zip(threads).find(|(thread, due)| {
                due.is_some_and(|due| due <= now) && self.apart != Some((member.id, thread))
            })?;
            Some((at, thread))
        })
    }

    /// Delivers the messages for a node together, as the UDP transport does. The specification
    /// takes a section for one step, so they have one term.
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
            let inbox = Inbox::new(receiver.threads.clone());
            let dropped = inbox.deliver_unproven(&mut Outside::claim("receiver"), batch);
            assert_eq!(dropped, (0, None), "a message of a correct node is dropped");
            self.collect(at);
        }
    }

    /// Lets time pass until `done` holds, for longer than any timeout of a node. Returns whether it
    /// does.
    pub(super) fn pass_until(&mut self, done: impl Fn(&Cluster) -> bool) -> bool {
        self.settle();
        for _ in 0..40 {
            if done(self) {
                return true;
            }
            self.pass(HEARTBEAT);
        }
        false
    }

    /// Checks that the transport of each running node has the latest members.
    pub(super) fn check_transports(&self) {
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

    /// Proposes a command on node 1, if that accepts it. Its callback checks the result.
    pub(super) fn propose(&self, command: &'static str) {
        let outside = &mut Outside::claim("proposer");
        let _refused = self
            .world
            .propose(&self.member(1).threads, outside, command);
    }

    /// Runs `script` as a thread of the model, and `check` after all threads have ended.
    pub(super) fn run(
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
        });
    }
}
