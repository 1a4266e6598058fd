//! Passes each event to the machine or the client that it concerns, and delivers the results.

use std::collections::{BTreeMap, BTreeSet};

use biglock::NodeId;

use super::machine::Machine;
use super::recording::Cause;
use super::{Context, Event, NodeEvent, Outcome, Sim, lookahead};

/// Configures false positives of the failure detector, which then reports a running leader's
/// process as dead.
pub(super) struct WrongChecks {
    /// Whether every node gets occasional false positives, until the test ends its faults.
    pub(super) are_sporadic: bool,
    /// The nodes whose failure detector always reports the leader as dead, as it might after a
    /// firewall rule is added.
    pub(super) always_at: BTreeSet<NodeId>,
}

impl Default for WrongChecks {
    fn default() -> WrongChecks {
        WrongChecks {
            are_sporadic: true,
            always_at: BTreeSet::new(),
        }
    }
}

impl Sim {
    pub(super) fn happen(&mut self, event: Event) {
        let context = &mut self.context;
        let machine = event.node().and_then(|id| self.machines.get(&id));
        if let Some(later) = machine.and_then(|machine| machine.postpone_event(context)) {
            return context.at(later, event);
        }
        match event {
            Event::Deliver(message) => {
                if !context.network.reaches(message.from, message.to) {
                    return;
                }
                if context.trace {
                    eprintln!(
                        "{:?} {} hears {}: {message}",
                        context.now, message.to, message.from
                    );
                }
                let receiver = message.to;
                let copy = lookahead::is_due(context, &message).then(|| message.clone());
                if let Some(machine) = self.machines.get_mut(&message.to) {
                    if let Some(foreign_node) = &mut machine.foreign_node {
                        return foreign_node.receive(context, message);
                    }
                    if let Some(former_member) = &mut machine.former_member {
                        return former_member.receive(context, message);
                    }
                    if machine.node.is_some() {
                        context.recording.received(context.now, &message);
                    }
                    machine.receive(context, message);
                }
                self.check_first_lease(receiver);
                if let Some(message) = copy {
                    self.look_ahead(message);
                }
            }
            Event::Foreign(message) => self.receive_foreign(message),
            Event::Node(id, boot, work) => {
                let Some(machine) = alive(&mut self.machines, id, boot) else {
                    return;
                };
                if machine.is_at_crash_point(context, &work) {
                    return self.crash(id);
                }
                match work {
                    NodeEvent::StorageJobs => machine.run_storage_jobs(),
                    NodeEvent::Resumed(number) => machine.resumed(context, number),
                    NodeEvent::Wake => machine.wake(context),
                    NodeEvent::Written => machine.written(context),
                    NodeEvent::Applied => machine.applied(context),
                    NodeEvent::Saved => machine.saved(context),
                    NodeEvent::Transferred => machine.transferred(context),
                    NodeEvent::BackupContinues(step) => machine.continue_backup(context, step),
                }
            }
            Event::ProcessChecked(id, boot, check) => {
                let runs = self.machines[&check.node].node.is_some();
                // A dead process is detected only if its machine's response can reach the prober.
                let ended = !runs && context.network.reaches(check.node, id);
                let may_err = context.wrong_checks.are_sporadic && !context.checks.is_calm;
                let ended = ended
                    || context.wrong_checks.always_at.contains(&id)
                    || (may_err && context.random.u8(..8) == 0);
                if let Some(machine) = alive(&mut self.machines, id, boot).filter(|_| ended) {
                    machine.process_ended(context, check);
                }
            }
            Event::Request(id, request) => {
                if let Some(machine) = self.machines.get_mut(&id) {
                    self.clients.serve(context, machine, request);
                }
            }
            Event::Answer(client, question, from, answer) => {
                self.clients
                    .receive(context, client, question, from, answer);
            }
            Event::Client(client, timer) => self.clients.wake(context, client, timer),
        }
    }

    /// Delivers the results of completed calls. Simulated clients get theirs over the network.
    /// Results of the test's own calls are stored for `take_outcome`.
    pub(super) fn deliver_outcomes(&mut self) {
        loop {
            let outcomes = self.context.take_outcomes();
            if outcomes.is_empty() {
                return;
            }
            for (ticket, outcome) in outcomes {
                if let Outcome::Forgotten = outcome {
                    // A node also drops the responder when it refuses a call. That is harmless,
                    // because nobody waits for the ticket of a refused call.
                    let waits = self.asked.contains(&ticket) || self.clients.awaits(ticket);
                    assert!(!waits, "a node forgot a waiting caller");
                    continue;
                }
                self.asked.remove(&ticket);
                if let Some(outcome) = self.clients.finish_call(&mut self.context, ticket, outcome)
                {
                    self.outcomes.insert(ticket, outcome);
                }
            }
        }
    }

    /// Runs `step` on a machine on behalf of the test, and then delivers the results of any
    /// completed calls. If the step panics, the failure diagram shows `what` as the cause.
    pub(super) fn enter<T>(
        &mut self,
        id: NodeId,
        what: &'static str,
        step: impl FnOnce(&mut Machine, &mut Context) -> T,
    ) -> Option<T> {
        let machine = self.machines.get_mut(&id)?;
        self.context.recording.cause = Some((self.context.now, id, Cause::Other(what)));
        let result = step(machine, &mut self.context);
        self.deliver_outcomes();
        self.context.recording.cause = None;
        Some(result)
    }
}

fn alive(machines: &mut BTreeMap<NodeId, Machine>, id: NodeId, boot: u64) -> Option<&mut Machine> {
    machines.get_mut(&id).filter(|machine| machine.boot == boot)
}
