//! The progress check. It finds dead ends: states from which the cluster cannot continue.
//!
//! From each state, all messages in transit are lost, and some nodes may stay down forever. The
//! other nodes, the *survivors*, see no more faults: none crashes, every message between them
//! arrives once and in order, and they campaign in turn. They must elect a leader that accepts a
//! new command and commits it. This shows that one successful continuation exists. Whether a
//! cluster also recovers quickly enough is tested by the simulator.
//!
//! The check runs once with all nodes, and once for each smaller set of survivors for which Raft
//! guarantees progress (see `survivors`). There are two exceptions:
//! - Searches with an advancing clock skip the check. Their clock stops after a few ticks, so a
//!   lease might never expire.
//! - User-defined searches are checked only with all nodes. Their initial logs need not be ones
//!   that Raft can produce, so the guarantee may not apply.
//!
//! Because the messages in transit are lost, the result depends only on the survivors' states. Each
//! combination of survivor states is therefore checked only once.

mod survivors;

use std::collections::VecDeque;
use std::sync::Mutex;

use self::survivors::NodeSet;
use super::canonical_name::{self, IDENTITY, MAX_NODES, NOW};
use super::event::{Action, Event};
use super::hash_tables::NameSet;
use super::interner::{Cache, locked};
use super::search::{State, part};
use super::summary::NodeSummary;

/// The maximum number of steps in which a cluster must elect a leader and commit a command. A
/// correct cluster needs fewer. The limit catches nodes that reply to each other forever.
const MAX_STEPS: usize = 5_000;

/// The followers must catch up with the leader within this many heartbeat rounds. The limit leaves
/// the leader enough rounds to detect any lost message.
const ROUNDS_TO_CATCH_UP: usize = 15;

/// How many times in a row a node campaigns on its first turn, its second turn, and so on. The
/// surviving nodes take turns until a leader commits a command.
///
/// Without pre-vote, one campaign per node can livelock. Suppose that candidate A needs B's vote,
/// but B does not know that A is a member. B never sends A a request, so B's term rises without A
/// noticing. Each time A campaigns, B has already voted for itself in that term. By campaigning
/// several times in a row, A overtakes B's term.
const CAMPAIGNS_IN_A_ROW: [usize; 5] = [1, 1, 1, 3, 3];

/// Why the cluster is stuck or which property it violated, and the steps that led to the failure.
type Failure = (String, Vec<Action>);

/// Checks that the cluster can recover from `state`, that is, elect a leader and commit. The check
/// runs with all nodes up. Built-in searches repeat it for each majority that should be able to
/// recover alone, with the other nodes down. `settled` caches the hashes of the cases that have
/// passed.
pub(super) fn check(
    cache: &mut Cache<'_>,
    state: &State,
    settled: &[Mutex<NameSet>],
) -> Result<(), Failure> {
    if !cache.interner.is_built_in {
        return recovers(cache, state.nodes, settled);
    }
    // Many states differ only in their messages, which this check ignores. So cache the result by
    // the nodes' states and the commit index.
    let nodes = cache.name_of_nodes(&state.nodes[..cache.interner.order.nodes]);
    let commit = cache.history(state.history).value.committed.len();
    let name = canonical_name::names(&(nodes, commit), &[IDENTITY])[0];
    if !locked(&settled[part(name)]).contains(name) {
        recovers(cache, state.nodes, settled)?;
        for survivors in survivors::sets(cache, state) {
            recovers_with(cache, state.nodes, survivors, settled)?;
        }
        locked(&settled[part(name)]).insert(name);
    }
    Ok(())
}

/// Checks that the cluster can elect a leader and commit when every node is running but all
/// messages in transit are lost. `settled` caches the hashes of the states that have passed.
///
/// # Errors
/// Returns why the nodes are stuck or which property they violate, and the steps that lead there.
pub fn recovers(
    cache: &mut Cache<'_>,
    nodes: [u32; MAX_NODES],
    settled: &[Mutex<NameSet>],
) -> Result<(), (String, Vec<Action>)> {
    let all = NodeSet::first(cache.interner.order.nodes);
    recovers_with(cache, nodes, all, settled)
}

fn recovers_with(
    cache: &mut Cache<'_>,
    nodes: [u32; MAX_NODES],
    survivors: NodeSet,
    settled: &[Mutex<NameSet>],
) -> Result<(), Failure> {
    if cache.interner.setup.is_some_and(|setup| setup.has_clock()) {
        return Ok(());
    }
    let mut cluster = Cluster {
        cache,
        nodes,
        survivors,
        wire: VecDeque::new(),
        steps: Vec::new(),
    };
    let recovered = cluster.recover(settled);
    recovered.map_err(|wrong| (wrong, cluster.steps))
}

/// A cluster that runs without further faults, to check that it can elect a leader and commit.
/// Messages between the surviving nodes arrive once, in order.
struct Cluster<'a, 'l> {
    cache: &'a mut Cache<'l>,
    nodes: [u32; MAX_NODES],
    survivors: NodeSet,
    wire: VecDeque<u32>,
    steps: Vec<Action>,
}

impl Cluster<'_, '_> {
    fn recover(&mut self, settled: &[Mutex<NameSet>]) -> Result<(), String> {
        let known = |name: u128| locked(&settled[part(name)]).contains(name);
        let mut passed = vec![self.name()];
        if known(passed[0]) {
            return Ok(());
        }
        let survivors = self.survivors;
        survivors.iter().try_for_each(|nth| self.settle(nth))?;
        self.wire.clear();
        let round = |times| survivors.iter().flat_map(move |nth| vec![nth; times]);
        let mut turns = CAMPAIGNS_IN_A_ROW.into_iter().flat_map(round);
        while !self.commits_a_command()? {
            let Some(nth) = turns.next() else {
                return Err(self.dead_end("no node can become leader and commit"));
            };
            if self.node(nth).campaigns {
                self.run(nth, Event::Campaign)?;
                let name = self.name();
                if known(name) {
                    break;
                }
                passed.push(name);
            }
        }
        for name in passed {
            locked(&settled[part(name)]).insert(name);
        }
        Ok(())
    }

    /// Whether there is a leader that accepts a new command and commits it. If the nodes run with
    /// production settings (a `Setup`), all surviving followers must also catch up with the leader.
    fn commits_a_command(&mut self) -> Result<bool, String> {
        let leaders = self.survivors.iter().filter(|&nth| self.node(nth).leads);
        let Some(leader) = leaders.max_by_key(|&nth| self.node(nth).term) else {
            return Ok(false);
        };
        // A leader rejects commands during a leadership transfer, so let any pending transfer time
        // out first.
        if self.node(leader).transfers {
            self.run(leader, Event::GiveUp)?;
        } else {
            self.run(leader, Event::Beat)?;
        }
        let command = self.node(leader).last() + 1;
        self.run(leader, Event::Propose)?;
        if self.node(leader).last() < command {
            return Ok(false);
        }
        let is_committed = |leader: &NodeSummary| leader.commit == leader.last();
        for _ in 0..=ROUNDS_TO_CATCH_UP {
            self.run(leader, Event::Beat)?;
            if !self.node(leader).leads {
                return Ok(false);
            }
            let waits = self.cache.interner.setup.is_some() && self.a_survivor_lags(leader);
            if is_committed(self.node(leader)) && !waits {
                return Ok(true);
            }
        }
        if is_committed(self.node(leader)) {
            return Err(self.dead_end("a follower never catches up"));
        }
        Ok(false)
    }

    fn a_survivor_lags(&self, leader: usize) -> bool {
        let followers = self.node(leader).machine.raft.followers(NOW);
        let lagging = followers.iter().filter(|(_, follower)| follower.lag > 0);
        let lagging = NodeSet::of(lagging.map(|(&id, _)| id));
        self.survivors.iter().any(|nth| lagging.contains(nth))
    }

    /// Runs an event, and delivers messages until none is left.
    fn run(&mut self, nth: usize, event: Event) -> Result<(), String> {
        self.act(nth, event)?;
        self.settle(nth)?;
        while let Some(message) = self.wire.pop_front() {
            let summary = &self.cache.message(message).value;
            // A node may refuse to vote if it has heard from a leader recently. The simulated clock
            // stands still, so the node would refuse forever. Therefore mark vote requests as
            // `late`, which simulates a long silence from the leader. Other messages arrive
            // normally.
            let (to, late) = (summary.to, summary.asks_for_vote);
            if self.survivors.contains(to) {
                self.act(to, Event::Receive(message, late))?;
                self.settle(to)?;
            }
        }
        Ok(())
    }

    /// Completes all of a node's pending writes, vote counts and background jobs.
    fn settle(&mut self, nth: usize) -> Result<(), String> {
        while let Some(event) = self.node(nth).unfinished() {
            self.act(nth, event)?;
        }
        Ok(())
    }

    fn act(&mut self, nth: usize, event: Event) -> Result<(), String> {
        let node = nth as u8;
        self.steps.push(Action { node, event });
        if self.steps.len() > MAX_STEPS {
            return Err(self.dead_end("the nodes never stop exchanging messages"));
        }
        let number = self.cache.recovery_step(self.nodes[nth], event);
        let outcome = self.cache.outcome(number);
        if let Some(broken) = &outcome.broken {
            return Err(broken.clone());
        }
        self.nodes[nth] = outcome.next;
        self.wire.extend(&outcome.sent);
        Ok(())
    }

    fn node(&self, nth: usize) -> &NodeSummary {
        &self.cache.node(self.nodes[nth]).value
    }

    /// The canonical hash of the surviving nodes' states. The states include the node IDs, so the
    /// hash also reflects which nodes are down.
    fn name(&self) -> u128 {
        let nodes = Vec::from_iter(self.survivors.iter().map(|nth| self.nodes[nth]));
        self.cache.name_of_nodes(&nodes)
    }

    fn dead_end(&self, what: &str) -> String {
        let down =
            (0..self.cache.interner.order.nodes).filter(|&nth| !self.survivors.contains(nth));
        let down = Vec::from_iter(down.map(|nth| format!("node {}", nth + 1)));
        let message = format!("a dead end: without further faults, {what}");
        if down.is_empty() {
            return message;
        }
        format!("{message}, with {} down", down.join(" and "))
    }
}
