//! Finds dead ends: states from which the cluster cannot continue.
//!
//! From each state, all messages in transit are lost, and then there are no more faults: no node
//! crashes, every message arrives once and in order, and the nodes campaign in turn as often as
//! necessary. A leader must be elected that commits its whole log and one more command. This tries
//! only one of very many continuations and shows that it exists. The simulator checks that a
//! cluster finds one in time.
//!
//! Because the messages are lost, the result depends only on the nodes. So each combination of
//! nodes is tried once.

use std::collections::VecDeque;
use std::sync::Mutex;

use super::canonical_name::{MAX_NODES, NOW};
use super::event::{Action, Event};
use super::hash_tables::NameSet;
use super::interner::{Cache, locked};
use super::search::part;

/// More steps than any recovery needs. It ends nodes that reply to each other for ever.
const MAX_STEPS: usize = 5_000;

/// More heartbeats than a leader needs to notice any lost message.
const ROUNDS_TO_CATCH_UP: usize = 15;

/// The nodes of one state, and their messages from now on.
struct Cluster<'a, 'l> {
    cache: &'a mut Cache<'l>,
    nodes: [u32; MAX_NODES],
    many: usize,
    wire: VecDeque<u32>,
    steps: Vec<Action>,
}

/// Checks that these nodes can continue without the messages in transit. `settled` has the
/// combinations that were checked before.
///
/// # Errors
/// The dead end or the broken property, and the steps that lead to it.
pub fn recovers(
    cache: &mut Cache<'_>,
    nodes: [u32; MAX_NODES],
    settled: &[Mutex<NameSet>],
) -> Result<(), (String, Vec<Action>)> {
    if cache.interner.setup.is_some_and(|setup| setup.has_clock()) {
        // The clock stops at its last moment, so a promise may never end.
        return Ok(());
    }
    let many = cache.interner.order.nodes;
    let mut cluster = Cluster {
        cache,
        nodes,
        many,
        wire: VecDeque::new(),
        steps: Vec::new(),
    };
    let gone_on = cluster.go_on(settled);
    gone_on.map_err(|wrong| (wrong, cluster.steps))
}

impl Cluster<'_, '_> {
    fn go_on(&mut self, settled: &[Mutex<NameSet>]) -> Result<(), String> {
        let known = |name: u128| locked(&settled[part(name)]).contains(name);
        let mut passed = vec![self.name()];
        if known(passed[0]) {
            return Ok(());
        }
        (0..self.many).try_for_each(|nth| self.settle(nth))?;
        self.wire.clear();
        let mut turn = 0;
        while !self.has_gone_on()? {
            let nth = turn % self.many;
            if turn == 3 * self.many {
                return Err(
                    "a dead end: without further faults, no node can become leader and commit"
                        .into(),
                );
            }
            if self.cache.node(self.nodes[nth]).value.campaigns {
                self.act(nth, Event::Campaign)?;
                self.deliver()?;
                let name = self.name();
                if known(name) {
                    break;
                }
                passed.push(name);
            }
            turn += 1;
        }
        for name in passed {
            locked(&settled[part(name)]).insert(name);
        }
        Ok(())
    }

    fn name(&self) -> u128 {
        self.cache.name_of_nodes(&self.nodes[..self.many])
    }

    fn act(&mut self, nth: usize, event: Event) -> Result<(), String> {
        let node = nth as u8;
        self.steps.push(Action { node, event });
        if self.steps.len() > MAX_STEPS {
            return Err(
                "a dead end: without further faults, the nodes never stop exchanging messages"
                    .into(),
            );
        }
        let number = self.cache.step(self.nodes[nth], event);
        let outcome = self.cache.outcome(number);
        if let Some(broken) = &outcome.broken {
            return Err(broken.clone());
        }
        self.nodes[nth] = outcome.next;
        self.wire.extend(&outcome.sent);
        Ok(())
    }

    /// Disks and threads no longer take time.
    fn settle(&mut self, nth: usize) -> Result<(), String> {
        while let Some(event) = self.cache.node(self.nodes[nth]).value.unfinished() {
            self.act(nth, event)?;
        }
        Ok(())
    }

    fn deliver(&mut self) -> Result<(), String> {
        (0..self.many).try_for_each(|nth| self.settle(nth))?;
        while let Some(message) = self.wire.pop_front() {
            let nth = self.cache.message(message).value.to;
            // The last contact with a leader was long ago.
            self.act(nth, Event::Receive(message, true))?;
            self.settle(nth)?;
        }
        Ok(())
    }

    /// Whether a leader exists that can commit.
    fn has_gone_on(&mut self) -> Result<bool, String> {
        let node = |nth: usize| &self.cache.node(self.nodes[nth]).value;
        let leaders = (0..self.many).filter(|&nth| node(nth).leads);
        let Some(nth) = leaders.max_by_key(|&nth| node(nth).term) else {
            return Ok(false);
        };
        // Give up a transfer that failed.
        let transfers = node(nth).transfers;
        let first = if transfers && !self.cache.interner.order.check_quorum {
            Event::GiveUp
        } else {
            Event::Beat
        };
        for event in [first, Event::Propose, Event::Beat] {
            self.act(nth, event)?;
            self.deliver()?;
        }
        let leader = &self.cache.node(self.nodes[nth]).value;
        let end = leader.machine.raft.log().last();
        let commits = leader.leads && leader.commit == end.index && end.term == leader.term;
        if commits && self.cache.interner.setup.is_some() {
            self.catch_up(nth)?;
        }
        Ok(commits)
    }

    /// Checks that all followers of this leader receive its whole log.
    fn catch_up(&mut self, leader: usize) -> Result<(), String> {
        for _ in 0..ROUNDS_TO_CATCH_UP {
            let raft = &self.cache.node(self.nodes[leader]).value.machine.raft;
            if raft
                .followers(NOW)
                .values()
                .all(|follower| follower.lag == 0)
            {
                return Ok(());
            }
            self.act(leader, Event::Beat)?;
            self.deliver()?;
        }
        Err("a dead end: without further faults, a follower never catches up".into())
    }
}
