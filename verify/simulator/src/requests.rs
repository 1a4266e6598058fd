//! The calls that tests and clients make to a simulated cluster.

use biglock::node::{Decided, NodeState, Responder, Served};
use biglock::raft::{Change, ChangeRefused, Payload, TransferRefused};
use biglock::{ConfirmError, NodeId, ProposeError, ReadError, Term, Time};
use bytes::Bytes;

use super::{ClientId, Outcome, Plan, Sim, Ticket};
use crate::linearizable::History;

/// Proposes `payload` after the node's check of typed commands, as a real caller does.
pub(super) fn propose(
    node: &mut NodeState,
    now: Time,
    mut payload: Payload,
    responder: Responder<Decided>,
) -> Result<(), ProposeError> {
    if let Some(check) = node.command_check() {
        check.admit(&mut payload);
    }
    node.propose(now, [(payload, responder)]).1
}

impl Sim {
    /// Proposes a command at a node.
    ///
    /// # Errors
    /// `Some(error)` if the node refuses the proposal, or `None` if the node is down or paused.
    pub fn propose(
        &mut self,
        id: NodeId,
        command: impl Into<Bytes>,
    ) -> Result<Ticket, Option<ProposeError>> {
        let payload = Payload::Command(command.into());
        let (ticket, responder) = self.context.ticket(Outcome::Decided);
        let result = self.call(id, |shared, now| propose(shared, now, payload, responder));
        self.settled(ticket, result)
    }

    /// Tells this node, as a client would, that the leader is not responding.
    pub fn check_leader(&mut self, id: NodeId) {
        self.call(id, |shared, now| shared.check_leader(now));
    }

    /// Reads `key` from the store of a node, after the node has confirmed a read index.
    ///
    /// # Errors
    /// `Some(error)` if the node refuses the read, or `None` if the node is down or paused.
    pub fn read(&mut self, id: NodeId, key: &str) -> Result<Ticket, Option<ReadError>> {
        let store = self.machines[&id].node.as_ref().map(|l| l.store.clone());
        let store = store.ok_or(None)?;
        let key = key.to_owned();
        let (ticket, responder) = self.context.ticket(move |served: Served| {
            let value = store.get(&key);
            Outcome::Served(served, value)
        });
        let result = self.call(id, |shared, now| shared.read(now, responder));
        self.settled(ticket, result)
    }

    /// Asks a node to confirm its leadership. If the ticket's outcome is a successful
    /// `Outcome::Served`, the returned term can be used as a fencing token.
    ///
    /// # Errors
    /// `Some(error)` if the node refuses the call, or `None` if the node is down or paused.
    pub fn confirm_leadership(
        &mut self,
        id: NodeId,
    ) -> Result<(Ticket, Term), Option<ConfirmError>> {
        let (ticket, responder) = self.context.ticket(|served| Outcome::Served(served, None));
        let result = self.call(id, |shared, now| shared.confirm_leadership(now, responder));
        let term = result.ok_or(None)?.map_err(Some)?;
        Ok((self.settled(ticket, Some(Ok(())))?, term))
    }

    /// Requests a membership change at a node.
    ///
    /// # Errors
    /// `Some(error)` if the node refuses the change, or `None` if the node is down or paused.
    pub fn change_members(
        &mut self,
        id: NodeId,
        change: &Change,
    ) -> Result<Ticket, Option<ChangeRefused>> {
        let (ticket, responder) = self.context.ticket(Outcome::Decided);
        let result = self.call(id, |shared, now| {
            shared.change_members(now, change, responder)
        });
        self.settled(ticket, result)
    }

    /// Asks node `id` to transfer its leadership to `to`.
    ///
    /// # Errors
    /// `Some(error)` if the node refuses the transfer, or `None` if the node is down or paused.
    pub fn transfer(&mut self, id: NodeId, to: NodeId) -> Result<(), Option<TransferRefused>> {
        let result = self.call(id, |shared, now| shared.transfer(now, to));
        result.ok_or(None)?.map_err(Some)
    }

    /// Like [`transfer`](Sim::transfer), but also accepts a target that is unresponsive or far
    /// behind.
    ///
    /// # Errors
    /// `Some(error)` if the node refuses the transfer, or `None` if the node is down or paused.
    pub fn force_transfer(
        &mut self,
        id: NodeId,
        to: NodeId,
    ) -> Result<(), Option<TransferRefused>> {
        let result = self.call(id, |shared, now| shared.force_transfer(now, to));
        result.ok_or(None)?.map_err(Some)
    }

    /// Asks a node to take a snapshot. Returns `None` if the node is down, paused or stopped.
    pub fn snapshot(&mut self, id: NodeId) -> Option<Ticket> {
        let (ticket, responder) = self.context.ticket(Outcome::Snapshot);
        let result = self.call(id, |shared, _| shared.want_snapshot(responder));
        self.settled(ticket, result).ok()
    }

    pub(super) fn call<T>(
        &mut self,
        id: NodeId,
        body: impl FnOnce(&mut NodeState, Time) -> T,
    ) -> Option<T> {
        self.enter(id, "gets a call", |machine, context| {
            machine.call(context, body)
        })?
    }

    fn settled<E>(
        &mut self,
        ticket: Ticket,
        result: Option<Result<(), E>>,
    ) -> Result<Ticket, Option<E>> {
        result.ok_or(None)?.map_err(Some)?;
        if !self.outcomes.contains_key(&ticket) {
            self.asked.insert(ticket);
        }
        Ok(ticket)
    }

    /// Removes and returns the result of a call. Returns `None` if the call is still pending, or if
    /// its result was already taken.
    pub fn take_outcome(&mut self, ticket: Ticket) -> Option<Outcome> {
        self.outcomes.remove(&ticket)
    }

    /// Whether a call has a result.
    pub fn has_ended(&self, ticket: Ticket) -> bool {
        self.outcomes.contains_key(&ticket)
    }

    /// Starts a client of the key-value store.
    pub fn add_client(&mut self, plan: Plan) -> ClientId {
        let servers = self.machines.keys().copied().collect();
        self.clients.add(&mut self.context, servers, plan)
    }

    /// All clients.
    pub fn clients(&self) -> impl Iterator<Item = ClientId> + use<> {
        (0..self.clients.len()).map(ClientId)
    }

    /// Sets the nodes that a client can reach from now on.
    pub fn set_nodes(&mut self, client: ClientId, nodes: Vec<NodeId>) {
        self.clients.set_servers(client, nodes);
    }

    /// Tells the clients to finish their current operations and start no new ones.
    pub fn stop_clients(&mut self) {
        self.clients.stop();
    }

    /// Whether all clients have stopped and have finished their last operation.
    pub fn clients_are_idle(&self) -> bool {
        self.clients.are_idle()
    }

    /// How many operations a client has finished.
    pub fn operations(&self, client: ClientId) -> u64 {
        self.clients.operations(client)
    }

    /// How many times a client learned that its session had expired.
    pub fn sessions_expired(&self) -> u64 {
        self.clients.expired()
    }

    /// The operations of all clients with their results.
    pub fn history(&self) -> &History {
        self.clients.history()
    }
}
