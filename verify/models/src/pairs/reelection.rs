//! Generates histories in which a node loses and regains leadership while calls are still pending.
//!
//! Each history has four phases, and runs on a fixed schedule. The models list a few variants of
//! the first phase, and combine each with all their choices for the later phases:
//!
//! 1. Node 1 leads and accepts calls, but hears from too few followers to complete them.
//! 2. A rival is elected. It may overwrite the entries of node 1, or commit them.
//! 3. Node 1 is elected again, and may accept new calls at the same log indexes.
//! 4. Node 1 keeps leading, is cut off, or is replaced by a node with another log.
//!
//! It takes five nodes for an entry that was overwritten on node 1 to be committed after all, as in
//! figure 8 of the paper. Each call checks its own result, and `aftermath` checks the cluster.

use std::sync::{Arc, Mutex};
use std::task::Wake;

use biglock::{Message, NodeId, Position, RoleKind};

use super::aftermath::{self, Before, Side};
use super::calls::{CALLS, Call, Ends};
use super::scene::{Effect, Scene};
use super::states::LEADER_OF_FIVE;
use crate::harness::{Model, Topic, locked};
use crate::world::{Cluster, HEARTBEAT, World};

pub(super) const MODELS: &[Model] = &[
    Model {
        name: "calls-reelected",
        property: "proposals, reads and waits get true results if their node loses and regains leadership",
        goals: &[
            STILL_OPEN,
            OLD_CALL_SUCCEEDS,
            REUSED_INDEX,
            RESURRECTED,
            SNAPSHOT,
            "a command is refused or lost",
        ],
        body: clients,
        ..Model::about(Topic::Commits, &["ends", "section-8-once"]).sequential()
    },
    Model {
        name: "calls-reelected-operators",
        property: "membership changes and transfers get true results if their node loses and regains leadership",
        goals: &[STILL_OPEN, OLD_CALL_SUCCEEDS],
        body: operators,
        ..Model::about(Topic::Members, &["ends"]).sequential()
    },
];

const STILL_OPEN: &str = "a call is open when its node leads again";
const OLD_CALL_SUCCEEDS: &str = "a call succeeds two terms later";
const REUSED_INDEX: &str = "the second leadership reuses an index";
const SNAPSHOT: &str = "the former leader gets a snapshot";
const RESURRECTED: &str = "an overwritten entry is committed";

/// The nodes that every candidate can reach. A candidate needs two votes besides its own, and can
/// always get them from these nodes.
const VOTERS: &[u64] = &[2, 3, 4];
const EVERYONE: &[u64] = &[1, 2, 3, 4, 5];

/// What is delayed on node 1, the node that leads twice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delay {
    Nothing,
    /// Replies from the first leadership arrive in the second.
    Replies,
    /// The apply thread does not run until the second leadership.
    Applying,
    /// The calls' futures are not polled again until the second leadership.
    Polling,
    /// The calls begin after the rival is elected, but before node 1 learns of that election.
    Calls,
}

/// How the second leadership ends.
#[derive(Clone, Copy)]
enum Ending {
    /// The network heals.
    Healed,
    /// Node 1 is cut off until its calls have timed out.
    Isolated,
    /// The node with the given ID is elected, and sends its log to node 1.
    Replaced(u64),
    /// The node with the given ID is elected, and compacts its log before it contacts node 1.
    Compacted(u64),
}

fn async_calls() -> impl Iterator<Item = &'static Call> {
    CALLS
        .iter()
        .filter(|call| call.can_sleep && !call.always_blocks())
}

/// Runs one history with client calls, such as proposals and reads. These calls do not conflict, so
/// all of them are pending at the same time.
fn clients(world: &World) {
    let mut calls = Vec::from_iter(async_calls().filter(|call| call.effect == Effect::Nothing));
    // The first two log indexes that these calls use will be overwritten by the no-ops of the next
    // two leaders. Move `propose` and `propose_then` from the front to the end, so that they get
    // indexes that new calls can reuse after the re-election.
    let first_proposal = [calls[0]];
    calls.rotate_left(2);
    let (followers, delay) = world.choose([
        (&[][..], Delay::Nothing),
        (&[2], Delay::Nothing),
        (&[], Delay::Calls),
        (&[2], Delay::Applying),
        (&[2, 3], Delay::Replies),
    ]);
    let mut history = History::new(world);
    if history.lead_twice(&calls, followers, delay) {
        // After the re-election, repeat none, one or all of the calls. This varies whether node 1's
        // log ends before or after the last index that it used in its first term as leader.
        history.call(world.choose([&[], &first_proposal[..], &calls[..]]), true);
        let ending = world.choose([
            Ending::Healed,
            Ending::Isolated,
            Ending::Replaced(2),
            Ending::Replaced(5),
            Ending::Compacted(2),
        ]);
        history.end(ending);
        if let Ending::Healed = ending {
            history.assert_new_calls_succeeded();
        }
    }
    history.check();
}

/// Explores a separate history for each kind of membership change or leadership transfer, because a
/// leader accepts only one of these at a time.
fn operators(world: &World) {
    let call = world.choose(async_calls().filter(|call| call.effect != Effect::Nothing));
    let (followers, delay) = world.choose([
        (&[2][..], Delay::Nothing),
        (&[2, 3], Delay::Replies),
        (VOTERS, Delay::Polling),
    ]);
    let mut history = History::new(world);
    if history.lead_twice(&[call], followers, delay) {
        history.call(&[call], true);
        history.end(world.choose([Ending::Healed, Ending::Replaced(2)]));
    }
    history.check();
}

struct History {
    cluster: Cluster,
    scene: Arc<Scene>,
    before: Before,
    calls: Vec<Side>,
    /// The calls that began after the re-election and have not succeeded yet. Calls that may wait
    /// forever are not listed.
    unserved: Arc<Mutex<Vec<&'static str>>>,
    /// The last entry that node 1 appended in its first term as leader, if the rival has since
    /// removed that entry from node 1's log.
    overwritten: Option<Position>,
    /// Delayed replies to node 1 (the node under test) from its first term as leader.
    late_replies: Vec<Message>,
}

impl History {
    fn new(world: &World) -> History {
        let (cluster, scene) = LEADER_OF_FIVE.set_up(world);
        scene.record().may_lose_term = true;
        scene.record().has_timer = true;
        // Suspend all election threads, so that a node campaigns only when `elect` lets it.
        for member in &cluster.members {
            member.reserve("election");
        }
        world.run.forget();
        History {
            before: Before::of(&cluster),
            cluster,
            scene,
            calls: Vec::new(),
            unserved: Arc::default(),
            overwritten: None,
            late_replies: Vec::new(),
        }
    }

    /// Makes `calls` while node 1 reaches only `followers`, elects a rival, and elects node 1
    /// again. Returns false if one of the candidates cannot win.
    fn lead_twice(&mut self, calls: &[&'static Call], followers: &[u64], delay: Delay) -> bool {
        let (world, node) = (self.scene.world.clone(), self.scene.member.clone());
        self.cluster.connect_only(1, followers);
        if delay != Delay::Calls {
            self.call(calls, false);
        }
        match delay {
            Delay::Nothing | Delay::Calls => {}
            Delay::Replies => self.cluster.withheld = Some((NodeId(1), Vec::new())),
            Delay::Applying => node.reserve("apply"),
            Delay::Polling => self.calls.iter().for_each(|call| call.task.pause()),
        }
        self.replicate(1, followers);
        let late_replies = self.cluster.withheld.take().map(|(_, replies)| replies);
        let last = world.disk(1).log.last();

        // Try both kinds of rival: node 2 may have received node 1's new entries, but node 5 has
        // not.
        let rival = world.choose([2, 5]);
        if !self.elect(rival) {
            return false;
        }
        let reached = world.choose([&[], &[1][..], EVERYONE]);
        if world.choose([false, true]) {
            drop(self.cluster.member(rival).node.propose("rival"));
        }
        if delay == Delay::Calls {
            self.replicate(rival, reached.strip_prefix(&[1]).unwrap_or(reached));
            self.call(calls, false);
        }
        self.replicate(rival, reached);
        if !self.elect(1) {
            return false;
        }
        self.cluster.connect_only(1, &[]);
        self.overwritten = Some(last).filter(|last| !world.disk(1).log.contains(*last));
        let is_open = |call: &Side| call.ends == Ends::Always && !call.task.has_ended();
        if self.calls.iter().any(is_open) {
            world.reached(STILL_OPEN);
        }
        self.late_replies = late_replies.unwrap_or_default();
        true
    }

    /// Begins `calls` on node 1, the node under test. `is_second` is true after its re-election.
    fn call(&mut self, calls: &[&'static Call], is_second: bool) {
        let next_index = self.scene.member.host.view().last + 1;
        if !calls.is_empty() && self.overwritten.is_some_and(|old| next_index <= old.index) {
            self.scene.world.reached(REUSED_INDEX);
        }
        for &call in calls {
            let unserved = self.unserved.clone();
            if is_second && call.ends != Ends::AtGoal {
                locked(&unserved).push(call.name);
            }
            let side = call.side(&self.scene, is_second, move |caller, outcome| {
                if is_second && outcome.is_ok() {
                    locked(&unserved).retain(|name| *name != call.name);
                }
                let terms = caller.view().hard_state.term.0 - caller.begin().view.hard_state.term.0;
                if call.needs_leader && outcome.is_ok() && terms >= 2 {
                    caller.scene.world.reached(OLD_CALL_SUCCEEDS);
                }
            });
            side.task.wake_by_ref();
            self.calls.push(side);
        }
    }

    /// Lets `leader` send its entries and its commit index to `followers` only.
    fn replicate(&mut self, leader: u64, followers: &[u64]) {
        self.cluster.connect_only(leader, followers);
        self.cluster.work_until(|_| false);
        self.cluster.member(leader).tick(HEARTBEAT);
        self.cluster.refresh();
        self.cluster.work_until(|_| false);
    }

    /// Lets node `id` campaign until it wins a new term, and returns before it replicates anything.
    /// Returns false if the node cannot win, for example because its log is out of date.
    ///
    /// Only the clocks of the candidate and its voters advance, so that a rival's election does not
    /// time out the calls pending on the node under test. Such clock skew is allowed, because
    /// without leases Raft must be safe at any clock speed.
    fn elect(&mut self, id: u64) -> bool {
        let cluster = &mut self.cluster;
        let term = aftermath::latest_term(cluster);
        // A node refuses to vote while it has recently heard from a leader.
        cluster.connect_only(id, &[]);
        for voter in VOTERS.iter().map(|&id| cluster.member(id)) {
            voter.tick(2 * voter.host.election_timeout());
        }
        cluster.refresh();
        cluster.work_until(|_| false);
        cluster.connect_only(id, VOTERS);
        let candidate = cluster.member(id).clone();
        candidate.release("election");
        // A former leader needs one timeout to step down, and one to learn the current term.
        let has_won = (0..4).any(|_| {
            candidate.tick(candidate.host.election_timeout());
            cluster.refresh();
            cluster.work_until(|_| {
                let view = candidate.host.view();
                view.role == RoleKind::Leader && view.hard_state.term.0 > term
            })
        });
        candidate.reserve("election");
        has_won
    }

    /// Lets node 1 catch up on whatever was delayed.
    fn end_delay(&mut self) {
        for reply in self.late_replies.drain(..) {
            self.scene.member.deliver(vec![reply]);
        }
        self.scene.member.release("apply");
        self.calls.iter().for_each(|call| call.task.resume());
    }

    fn end(&mut self, ending: Ending) {
        self.end_delay();
        match ending {
            Ending::Healed => self.replicate(1, EVERYONE),
            Ending::Isolated => self.scene.isolate(1),
            Ending::Replaced(id) if self.elect(id) => self.replicate(id, EVERYONE),
            Ending::Compacted(id) if self.elect(id) => {
                let leader = self.cluster.member(id).node.clone();
                self.cluster.member(id).keep_log_on_disk_only();
                // Take two snapshots, because the storage keeps entries for a lagging follower
                // until the second one.
                for _ in 0..2 {
                    drop(leader.propose("later"));
                    self.replicate(id, VOTERS);
                    drop(leader.snapshot_async().started());
                }
                self.replicate(id, VOTERS);
                (0..2).for_each(|_| self.replicate(id, &[1, 3, 4]));
                if self.scene.world.chunks(id) > 0 {
                    self.scene.world.reached(SNAPSHOT);
                }
            }
            Ending::Replaced(_) | Ending::Compacted(_) => {}
        }
    }

    /// Checks that the calls made after the re-election succeed. State left over from the node's
    /// first term as leader must not fail or block them.
    fn assert_new_calls_succeeded(&mut self) {
        let unserved = &self.unserved;
        let are_served = self.cluster.pass_until(|_| locked(unserved).is_empty());
        assert!(
            are_served,
            "a re-elected leader reaches all nodes, but does not serve {:?}",
            locked(unserved)
        );
    }

    /// Returns the cluster to normal operation, and checks the general properties.
    fn check(mut self) {
        self.end_delay();
        let world = &self.scene.world;
        world.mend();
        let isolated = self.scene.record().isolated.pop();
        isolated.into_iter().for_each(|id| self.scene.isolate(id));
        for member in &self.cluster.members {
            member.release("election");
        }
        aftermath::check(
            self.cluster,
            (&self.scene, &LEADER_OF_FIVE),
            &self.calls,
            &self.before,
        );
        if let Some(old) = self.overwritten
            && let Some((_, entry)) = world.committed_from(old.index).first()
            && entry.term == old.term
        {
            world.reached(RESURRECTED);
        }
    }
}
