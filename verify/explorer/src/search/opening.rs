//! Extends the search for nodes that run as in production (see [`Setup`]). Runs the script that
//! precedes the search (the *opening*), and adds background events to the possible actions.

use biglock::Message;

use super::{State, Wire, Worker};
use crate::event::{Action, Background, Event};
use crate::interner::{Cache, Interner};
use crate::setup::{Move, Setup};
use crate::{Bounds, Order};

/// The step limit of the script that runs before the search. The limit catches nodes that reply to
/// each other forever.
const MAX_STEPS: usize = 1_000;

/// The result of the script that runs before the search. Scripted steps are checked for property
/// violations, just like the steps of the search.
pub(super) struct Opening {
    /// The state after the script, from which the search starts.
    pub state: State,
    pub path: Vec<Action>,
    /// The property that the last step in `path` violated, if any.
    pub broken: Option<String>,
    in_transit: Vec<u32>,
    /// The messages sent during the script's last part, which is the last slice in
    /// `Setup::opening`.
    sent: Vec<u32>,
}

/// Produces messages from a second cluster, for the caller to misdeliver to the cluster under test.
/// Runs the script (`Setup::opening`) of the configuration `order`, and returns the messages sent
/// during the script's last part.
pub(super) fn messages_of(order: &'static Order) -> Result<Vec<Message>, String> {
    let interner = Interner::new(order);
    let mut worker = Worker::new(&interner, None);
    let Opening { broken, sent, .. } = worker.open();
    let message = |number| worker.cache.message(number).value.message.clone();
    broken.map_or_else(|| Ok(sent.into_iter().map(message).collect()), Err)
}

impl Worker<'_> {
    pub(super) fn open(&mut self) -> Opening {
        let mut opening = Opening {
            state: self.cache.beginning(),
            path: Vec::new(),
            broken: None,
            in_transit: Vec::new(),
            sent: Vec::new(),
        };
        if let Some(setup) = self.cache.interner.setup {
            opening.broken = self.play(setup, &mut opening).err();
        }
        opening
    }

    fn play(&mut self, setup: &Setup, opening: &mut Opening) -> Result<(), String> {
        let mut delayed = Vec::new();
        for part in setup.opening {
            opening.sent.clear();
            for next in *part {
                match *next {
                    Move::On(node, event) => self.act(opening, node, event)?,
                    Move::Exchange(nodes) => self.exchange(opening, nodes)?,
                    Move::Lose => opening.in_transit.clear(),
                    Move::Delay => delayed.append(&mut opening.in_transit),
                }
            }
        }
        let Opening {
            state, in_transit, ..
        } = opening;
        in_transit.extend(delayed);
        let left = state
            .messages
            .iter()
            .filter(|sent| in_transit.contains(sent));
        state.messages = left.copied().collect();
        // Reset the event counters, so that the scripted steps do not count against the bounds.
        let mut history = self.cache.history(state.history).value.clone();
        history.used = Bounds::default();
        state.history = self.cache.add_history(history);
        for node in &mut state.nodes[..setup.order.nodes] {
            let mut machine = self.cache.node(*node).value.machine.clone();
            machine.beats = 0;
            *node = self.cache.add_node(machine);
        }
        Ok(())
    }

    fn exchange(&mut self, opening: &mut Opening, nodes: &[u8]) -> Result<(), String> {
        loop {
            let to = |message: u32| self.cache.message(message).value.to as u8;
            let Some(at) = opening
                .in_transit
                .iter()
                .position(|&sent| nodes.contains(&to(sent)))
            else {
                return Ok(());
            };
            let message = opening.in_transit.remove(at);
            let summary = &self.cache.message(message).value;
            self.act(
                opening,
                to(message),
                Event::Receive(message, summary.asks_for_vote),
            )?;
        }
    }

    fn act(&mut self, opening: &mut Opening, node: u8, event: Event) -> Result<(), String> {
        let (nth, mut next) = (usize::from(node), Some(event));
        while let Some(event) = next {
            let action = Action { node, event };
            opening.path.push(action);
            if opening.path.len() > MAX_STEPS {
                return Err("a dead end: the nodes never stop exchanging messages".into());
            }
            let outcome = self.cache.step(opening.state.nodes[nth], event);
            let sent = &self.cache.outcome(outcome).sent;
            opening.in_transit.extend(sent);
            opening.sent.extend(sent);
            if let (Some(_), _) = self
                .cache
                .go(&opening.state, action, &mut Wire::default())?
            {
                opening.state = self.follow(&opening.state, action);
            }
            next = self.cache.node(opening.state.nodes[nth]).value.unfinished();
        }
        Ok(())
    }
}

impl Cache<'_> {
    /// Adds clock ticks and background events to `actions`, and removes the actions that `setup`
    /// forbids.
    pub(super) fn adapt(&self, setup: &Setup, state: &State, actions: &mut Vec<Action>) {
        let machine = |node: u8| &self.node(state.nodes[usize::from(node)]).value.machine;
        let host = |node: u8| machine(node).host().expect("the node has a setup");
        let action = |node, event: Background| Action {
            node,
            event: event.event(),
        };
        let (nodes, ticks) = (0..setup.order.nodes as u8, host(0).ticks);
        // All nodes must see the same time, but a step advances the clock of only one node. So once
        // node 0's clock has advanced, allow no other action until all clocks have caught up.
        if let Some(node) = nodes.clone().find(|&node| host(node).ticks < ticks) {
            *actions = vec![action(node, Background::Tick)];
            return;
        }
        for node in nodes {
            actions.extend(host(node).busy().map(|thread| action(node, thread)));
            actions.extend(setup.neighbour.map(|_| action(node, Background::Strays)));
        }
        actions.retain(|&Action { node, event }| match event {
            _ if setup.absent.contains(&node) => false,
            Event::Crash(_) | Event::Snapshot => setup.disturbed.contains(&node),
            Event::Campaign if setup.has_clock() => {
                machine(node).raft.election_deadline() <= Some(setup.time(ticks))
            }
            Event::Receive(_, late) => !(late && setup.has_clock()),
            _ => true,
        });
        if usize::from(ticks) + 1 < setup.moments.len() {
            actions.push(action(0, Background::Tick));
        }
    }
}
