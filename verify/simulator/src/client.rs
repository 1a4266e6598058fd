//! Simulated clients of the key-value store or of a user's service. Each client is a state machine
//! that finds the leader, sends a command, and retries at another node if no reply arrives in time.
//! Sessions deduplicate the retries (Raft dissertation, chapter 6).

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use biglock::kv::{Command, KvStore, Reply};
use biglock::node::Reply as NodeReply;
use biglock::raft::Payload;
use biglock::{NodeId, ProposeError, SessionReply, SessionRequest};
use bytes::Bytes;
use fastrand::Rng;

use super::goals::Reached;
use super::machine::Machine;
use super::requests::propose;
use super::workload::{ServiceCall, ServiceHistory, Workload};
use super::{Context, Event, Outcome, Ticket, between};
use crate::linearizable::{History, OperationId};

/// The id of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientId(pub usize);

/// Generates a client's command from its number, or returns `None` to stop the client.
pub type Commands = Box<dyn FnMut(&mut Rng, u64) -> Option<Command>>;

/// The behaviour of a client.
pub struct Plan {
    /// Generates the client's commands, numbered from 0. The client stops at the first `None`.
    pub commands: Commands,
    /// The pause between two operations.
    pub think: Range<Duration>,
    /// The fraction of `Get` commands that are sent to any node as reads, without a log entry.
    pub reads_off_log: f64,
    /// How long the client waits for a reply before it retries at another node.
    pub patience: Duration,
    /// The nodes that the client can reach. An empty list means all nodes.
    pub nodes: Vec<NodeId>,
    /// How long the client's session may be idle before it expires.
    pub session: Duration,
}

impl Plan {
    /// A client that runs these commands one after the other, with pauses of at most 5 ms.
    pub fn new(commands: impl FnMut(&mut Rng, u64) -> Option<Command> + 'static) -> Plan {
        Plan {
            commands: Box::new(commands),
            think: Duration::ZERO..Duration::from_millis(5),
            reads_off_log: 0.0,
            patience: Duration::from_millis(150),
            nodes: Vec::new(),
            session: Duration::from_secs(3600),
        }
    }

    /// Sets the pause between operations.
    pub fn thinking(mut self, think: Range<Duration>) -> Plan {
        self.think = think;
        self
    }

    /// Sets the fraction of `Get` commands that run as reads without a log entry.
    pub fn reading_off_log(mut self, share: f64) -> Plan {
        self.reads_off_log = share;
        self
    }
}

/// A client's request to a node.
#[derive(Clone, Debug)]
pub(super) struct Request {
    client: ClientId,
    /// The number of the request. A retry has the same number.
    question: u64,
    ask: Ask,
}

#[derive(Clone, Debug)]
enum Ask {
    Session(SessionRequest),
    Read(String),
}

/// A node's reply.
#[derive(Clone, Debug)]
pub(super) enum Answer {
    Session(SessionReply),
    Value(Option<Bytes>),
    /// Tells the client to retry at another node. Names the leader, if it is known.
    Elsewhere(Option<NodeId>),
}

struct Client {
    plan: Plan,
    /// Generates the commands for a user's service. `None` for a client of the key-value store.
    workload: Option<Workload>,
    servers: Vec<NodeId>,
    /// The index in `servers` of the node that the client currently sends its requests to.
    server: usize,
    session: Option<u64>,
    /// Whether `session` dates from before the cluster was restored from a backup.
    has_former_session: bool,
    /// The number of the next command in the session.
    sequence: u64,
    /// The number of commands that the client has taken from its plan.
    taken: u64,
    ended: u64,
    /// The current operation.
    doing: Option<Doing>,
    question: u64,
    /// The number of the current timer. Timer events with an earlier number are ignored.
    timer: u64,
    /// If true, the client starts no new operations.
    stopped: bool,
}

#[derive(Clone, Debug)]
enum Doing {
    /// The client is opening a session, and will then send this command.
    Open(Task),
    Call(OperationId, Task),
    Read(OperationId, String),
}

/// A command for the key-value store, or for another service.
#[derive(Clone, Debug)]
enum Task {
    Store(Command),
    Service(Bytes),
}

impl Task {
    fn encode(&self) -> Bytes {
        match self.clone() {
            Task::Store(command) => command.into(),
            Task::Service(command) => command,
        }
    }
}

/// All clients and their recorded operations.
#[derive(Default)]
pub(super) struct Clients {
    all: Vec<Client>,
    history: History,
    /// The operations of the clients with a [`Workload`].
    pub(super) service_history: ServiceHistory,
    /// How many times a client learned that its session had expired.
    expired: u64,
    /// For each call that a node has yet to answer: the client, its request number, and the node.
    pending: BTreeMap<Ticket, (ClientId, u64, NodeId)>,
}

impl Clients {
    pub(super) fn add(
        &mut self,
        context: &mut Context,
        mut servers: Vec<NodeId>,
        plan: Plan,
    ) -> ClientId {
        if !plan.nodes.is_empty() {
            servers = plan.nodes.clone();
        }
        let id = ClientId(self.all.len());
        self.all.push(Client {
            server: context.random.usize(..servers.len()),
            servers,
            plan,
            workload: None,
            session: None,
            has_former_session: false,
            sequence: 1,
            taken: 0,
            ended: 0,
            doing: None,
            question: 0,
            timer: 0,
            stopped: false,
        });
        self.think(context, id);
        id
    }

    /// Makes a client take its commands from `workload` instead of from its plan.
    pub(super) fn set_workload(&mut self, id: ClientId, workload: Workload) {
        self.all[id.0].workload = Some(workload);
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn set_servers(&mut self, id: ClientId, servers: Vec<NodeId>) {
        self.all[id.0].server = 0;
        self.all[id.0].servers = servers;
    }

    pub(super) fn stop(&mut self) {
        for client in &mut self.all {
            client.stopped = true;
        }
    }

    pub(super) fn are_idle(&self) -> bool {
        self.all.iter().all(|c| c.doing.is_none() && c.stopped)
    }

    pub(super) fn operations(&self, id: ClientId) -> u64 {
        self.all[id.0].ended
    }

    pub(super) fn expired(&self) -> u64 {
        self.expired
    }

    pub(super) fn history(&self) -> &History {
        &self.history
    }

    /// Moves the clients to a restored cluster whose store holds `state`. Starts a new history,
    /// which begins with one put for each restored key. The clients keep their old session IDs and
    /// unfinished operations, and resume within a second.
    pub(super) fn outlive_cluster(&mut self, context: &mut Context, state: &KvStore) {
        let (now, operator) = (context.now, self.all.len() as u64);
        self.history = History::new();
        for key in state.keys("", None, usize::MAX).keys {
            let put = Command::put(&key, state.get(&key).unwrap_or_default());
            let put = self.history.invoke(now, operator, put);
            self.history.complete(now, put, Reply::Done);
        }
        for id in 0..self.all.len() {
            let client = &mut self.all[id];
            client.has_former_session = client.session.is_some();
            let running = match &mut client.doing {
                Some(Doing::Call(operation, Task::Store(command))) => {
                    Some((operation, command.clone()))
                }
                Some(Doing::Read(operation, key)) => Some((operation, Command::get(&*key))),
                _ => None,
            };
            if let Some((operation, command)) = running {
                *operation = self.history.invoke(now, id as u64, command);
            }
            let pause = between(
                &mut context.random,
                &(Duration::ZERO..Duration::from_secs(1)),
            );
            self.set_timer(context, ClientId(id), pause);
        }
    }

    /// Schedules the client's next operation after a random think time.
    fn think(&mut self, context: &mut Context, id: ClientId) {
        let pause = between(&mut context.random, &self.all[id.0].plan.think);
        self.set_timer(context, id, pause);
    }

    fn set_timer(&mut self, context: &mut Context, id: ClientId, after: Duration) {
        let client = &mut self.all[id.0];
        client.timer += 1;
        let timer = client.timer;
        context.at(context.now + after, Event::Client(id, timer));
    }

    /// Handles a client's timer. If a request has timed out, retries it at the next node. Otherwise
    /// the think time is over, and the client starts its next operation.
    pub(super) fn wake(&mut self, context: &mut Context, id: ClientId, timer: u64) {
        let client = &mut self.all[id.0];
        if client.timer != timer {
            return;
        }
        if client.doing.is_some() {
            client.server = (client.server + 1) % client.servers.len();
            return self.ask(context, id);
        }
        if client.stopped {
            return;
        }
        if let Some(command) = client.workload.as_mut().map(Workload::next_command) {
            client.question += 1;
            self.call(context, id, Task::Service(command));
            return self.ask(context, id);
        }
        let number = client.taken;
        let Some(command) = (client.plan.commands)(&mut context.random, number) else {
            client.stopped = true;
            return;
        };
        client.taken += 1;
        let off_log = context.random.f64() < client.plan.reads_off_log;
        match &command {
            Command::Get { key } if off_log => {
                let key = key.clone();
                let operation = self.history.invoke(context.now, id.0 as u64, command);
                self.all[id.0].doing = Some(Doing::Read(operation, key));
            }
            _ => self.call(context, id, Task::Store(command)),
        }
        self.all[id.0].question += 1;
        self.ask(context, id);
    }

    /// Starts a command. Opens a session first if there is none.
    fn call(&mut self, context: &Context, id: ClientId, task: Task) {
        let client = &mut self.all[id.0];
        let Some(session) = client.session else {
            client.doing = Some(Doing::Open(task));
            return;
        };
        let operation = match task.clone() {
            Task::Store(command) => self.history.invoke(context.now, id.0 as u64, command),
            Task::Service(command) => {
                let id_in_log = (session, client.sequence);
                let call = ServiceCall { id_in_log, command };
                self.service_history.invoke(context.now, id.0 as u64, call)
            }
        };
        client.doing = Some(Doing::Call(operation, task));
    }

    /// Sends or retries the client's current request, and starts its timeout.
    fn ask(&mut self, context: &mut Context, id: ClientId) {
        let client = &self.all[id.0];
        let Some(doing) = &client.doing else {
            return;
        };
        let ask = match doing {
            Doing::Open(_) => Ask::Session(SessionRequest::Open {
                patience: client.plan.session,
            }),
            Doing::Call(_, task) => Ask::Session(SessionRequest::Call {
                session: client.session.unwrap_or_default(),
                sequence: client.sequence,
                seen: client.sequence,
                command: task.encode(),
            }),
            Doing::Read(_, key) => Ask::Read(key.clone()),
        };
        let request = Request {
            client: id,
            question: client.question,
            ask,
        };
        let (server, timeout) = (client.servers[client.server], client.plan.patience);
        let network = &context.network;
        let arrivals = network.carry_to_client(&mut context.random, context.now, false);
        for at in arrivals {
            context.at(at, Event::Request(server, request.clone()));
        }
        self.set_timer(context, id, timeout);
    }

    /// Handles a client's request at a node. If the node refuses it, redirects the client.
    pub(super) fn serve(&mut self, context: &mut Context, machine: &mut Machine, request: Request) {
        let Some(node) = &machine.node else {
            return;
        };
        let Request {
            client,
            question,
            ask,
        } = request;
        let id = machine.id;
        let (ticket, refused) = match ask {
            Ask::Session(request) => {
                let (ticket, responder) = context.ticket(Outcome::Decided);
                let payload = Payload::Session(request.into());
                let result =
                    machine.call(context, |node, now| propose(node, now, payload, responder));
                let leader = match result {
                    Some(Err(ProposeError::NotLeader { leader })) => leader,
                    _ => None,
                };
                (ticket, (!matches!(result, Some(Ok(())))).then_some(leader))
            }
            Ask::Read(key) => {
                let store = node.store.clone();
                let (ticket, responder) = context.ticket(move |served| {
                    let value = store.get(&key);
                    Outcome::Served(served, value)
                });
                let result = machine.call(context, |s, now| s.read(now, responder));
                (ticket, (!matches!(result, Some(Ok(())))).then_some(None))
            }
        };
        match refused {
            None => {
                self.pending.insert(ticket, (client, question, id));
            }
            Some(leader) => {
                self.answer(context, client, question, id, Answer::Elsewhere(leader));
            }
        }
    }

    /// Handles the outcome of a call. If a simulated client made the call, sends that client the
    /// reply. Otherwise the test made the call, and the outcome is returned.
    pub(super) fn finish_call(
        &mut self,
        context: &mut Context,
        ticket: Ticket,
        outcome: Outcome,
    ) -> Option<Outcome> {
        let Some((client, question, node)) = self.pending.remove(&ticket) else {
            return Some(outcome);
        };
        let answer = match outcome {
            Outcome::Decided(Ok(NodeReply::Session(reply))) => Answer::Session(reply),
            Outcome::Served(Ok(()), value) => Answer::Value(value),
            _ => Answer::Elsewhere(None),
        };
        self.answer(context, client, question, node, answer);
        None
    }

    /// Whether a client waits for this call.
    pub(super) fn awaits(&self, ticket: Ticket) -> bool {
        self.pending.contains_key(&ticket)
    }

    /// Drops a pending call that will never get a result, because its node has crashed.
    pub(super) fn forget(&mut self, ticket: Ticket) {
        self.pending.remove(&ticket);
    }

    fn answer(
        &self,
        context: &mut Context,
        client: ClientId,
        question: u64,
        node: NodeId,
        answer: Answer,
    ) {
        let network = &context.network;
        let arrivals = network.carry_to_client(&mut context.random, context.now, true);
        for at in arrivals {
            context.at(at, Event::Answer(client, question, node, answer.clone()));
        }
    }

    /// Handles a reply that has arrived at a client.
    pub(super) fn receive(
        &mut self,
        context: &mut Context,
        id: ClientId,
        question: u64,
        from: NodeId,
        answer: Answer,
    ) {
        let client = &mut self.all[id.0];
        if client.question != question {
            return;
        }
        let Some(doing) = client.doing.clone() else {
            return;
        };
        let now = context.now;
        if let (Doing::Call(_, task), Answer::Session(reply)) = (&doing, &answer) {
            let call = (client.session.unwrap_or_default(), client.sequence);
            context.checks.check_own_reply(call, &task.encode(), reply);
            let is_former = std::mem::take(&mut client.has_former_session);
            context.reaches(Reached::FormerSession, is_former);
        }
        match (doing, answer) {
            (_, Answer::Elsewhere(leader)) => {
                if client.servers[client.server] != from {
                    // Ignore a stale redirect: the client has already moved on to another node.
                    return;
                }
                let known = leader.and_then(|l| client.servers.iter().position(|&s| s == l));
                let pause = match known {
                    Some(leader) => {
                        client.server = leader;
                        client.timer += 1;
                        return self.ask(context, id);
                    }
                    None => Duration::from_millis(20),
                };
                return self.set_timer(context, id, pause);
            }
            (Doing::Open(command), Answer::Session(SessionReply::Opened { session })) => {
                client.session = Some(session);
                client.sequence = 1;
                client.question += 1;
                self.call(context, id, command);
                return self.ask(context, id);
            }
            (
                Doing::Call(operation, Task::Service(command)),
                Answer::Session(SessionReply::Done(reply)),
            ) => {
                client.sequence += 1;
                for &byte in command.iter().chain(&reply) {
                    context.mix(byte.into());
                }
                if let Some(workload) = &mut client.workload {
                    workload.completed(command, reply.clone());
                }
                self.service_history.complete(now, operation, reply);
            }
            (Doing::Call(operation, _), Answer::Session(SessionReply::Done(reply))) => {
                let reply = Reply::decode(&reply).expect("the store replies");
                client.sequence += 1;
                self.history.complete(now, operation, reply);
            }
            (Doing::Call(operation, Task::Store(_)), Answer::Session(SessionReply::Expired)) => {
                client.session = None;
                self.expired += 1;
                self.history.unknown(operation);
            }
            (Doing::Read(operation, _), Answer::Value(value)) => {
                self.history.complete(now, operation, Reply::Value(value));
            }
            (doing, answer) => panic!("client {id:?} asked {doing:?} and heard {answer:?}"),
        }
        let client = &mut self.all[id.0];
        client.doing = None;
        client.ended += 1;
        self.think(context, id);
    }
}
