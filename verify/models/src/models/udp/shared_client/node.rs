//! A fake leader that answers each request at once. Only its session table is the real one.

use std::collections::BTreeSet;

use biglock::raft::Sessions;
use biglock::{NodeId, SessionReply, SessionRequest, Time};
use biglock_udp::codec::{
    AnswerDigest, AnyAsk, CallOutcome, ClientReply, ClientRequest, MemberInfo, Notice, Outcome,
    QueryId,
};
use bytes::Bytes;

use crate::models::udp::process::{address, answer};

pub(super) const ID: NodeId = NodeId(1);

/// The bits of a request ID that hold the cluster tag, and the tag of a client that is not bound.
const TAG_SHIFT: u32 = 32;
const TAG_MASK: u64 = ((1 << 31) - 1) << TAG_SHIFT;
const UNBOUND: u64 = 1;

pub(super) struct Node {
    /// The tag of the node's cluster.
    pub(super) tag: u8,
    pub(super) sessions: Sessions,
    index: u64,
    /// The commands that have run, in order. Each command is one byte, the number of its call.
    pub(super) log: Vec<u8>,
    /// Whether the node accepts only the first command of each batch.
    pub(super) is_busy: bool,
    /// The commands that have arrived in a batch, and those that the node has refused.
    pub(super) batched: BTreeSet<u8>,
    pub(super) refused: BTreeSet<u8>,
    /// A part of each answer that changes without a command.
    revision: u8,
    watched: Vec<QueryId>,
    /// The client and the request ID of the listener.
    listener: Option<(u64, u64)>,
}

/// The commands in a request.
pub(super) fn commands_of(ask: &AnyAsk) -> Vec<u8> {
    match ask {
        AnyAsk::Session(SessionRequest::Call { command, .. }) => vec![command[0]],
        AnyAsk::Commands { commands, .. } => commands.iter().map(|it| it.command[0]).collect(),
        _ => Vec::new(),
    }
}

impl Node {
    pub(super) fn new(tag: u8) -> Node {
        Node {
            tag,
            sessions: Sessions::default(),
            index: 0,
            log: Vec::new(),
            is_busy: false,
            batched: BTreeSet::new(),
            refused: BTreeSet::new(),
            revision: 0,
            watched: Vec::new(),
            listener: None,
        }
    }

    pub(super) fn serve(&mut self, request: ClientRequest<AnyAsk>) -> ClientReply {
        let ClientRequest { client, xid, ask } = request;
        let (wanted, own) = ((xid & TAG_MASK) >> TAG_SHIFT, u64::from(self.tag));
        let is_admitted = wanted == own || wanted == UNBOUND;
        let leader = Some((ID, Some(address(ID.0))));
        let is_listener = matches!(ask, AnyAsk::Listen { .. });
        let outcome = is_admitted.then(|| self.outcome(ask)).flatten();
        if is_listener {
            self.listener = Some((client, xid));
        }
        ClientReply {
            client,
            xid: xid & !TAG_MASK | own << TAG_SHIFT,
            outcome: outcome.unwrap_or(Outcome::NotLeader { leader }),
        }
    }

    /// Changes every answer. Returns the notice, if the node has a watch and a listener.
    pub(super) fn change_answers(&mut self) -> Option<ClientReply> {
        self.revision += 1;
        let watched = std::mem::take(&mut self.watched);
        let (client, xid) = self.listener.filter(|_| !watched.is_empty())?;
        let outcome = notice(&Notice::Changed(watched));
        Some(ClientReply {
            client,
            xid,
            outcome,
        })
    }

    /// Returns `None` for a leader query.
    fn outcome(&mut self, ask: AnyAsk) -> Option<Outcome> {
        let list = |all: Vec<CallOutcome>| Outcome::Value(biglock::codec::encode(&all).into());
        Some(match ask {
            AnyAsk::Session(request) => Outcome::Session(self.apply(&request)),
            AnyAsk::Commands {
                session,
                seen,
                mut commands,
            } => {
                self.batched.extend(commands.iter().map(|it| it.command[0]));
                if self.is_busy {
                    (self.refused).extend(commands.drain(1..).map(|it| it.command[0]));
                }
                let outcomes = commands.into_iter().map(|it| {
                    match self.apply(&SessionRequest::Call {
                        session,
                        sequence: it.sequence,
                        seen,
                        command: it.command,
                    }) {
                        SessionReply::Done(reply) => CallOutcome::Done(reply),
                        _ => CallOutcome::SessionExpired,
                    }
                });
                list(outcomes.collect())
            }
            AnyAsk::Read(query) => Outcome::Value(self.read(&query)),
            AnyAsk::Reads(queries) => {
                let answers = queries.iter().map(|query| self.read(query));
                list(answers.map(CallOutcome::Done).collect())
            }
            AnyAsk::Watches { polls, .. } => {
                let outcomes = polls.iter().map(|poll| match self.read(&poll.query) {
                    answer if AnswerDigest::of(&answer) != poll.known => CallOutcome::Done(answer),
                    _ => {
                        self.watched.push(QueryId::of(&poll.query));
                        CallOutcome::Unchanged
                    }
                });
                list(outcomes.collect())
            }
            AnyAsk::Listen { .. } if self.listener.is_none() => notice(&Notice::Missed),
            AnyAsk::Listen { .. } => notice(&Notice::Changed(Vec::new())),
            AnyAsk::Members => {
                let (voter, address) = (true, Some(address(ID.0)));
                let (members, leader) = ([(ID, MemberInfo { voter, address })].into(), Some(ID));
                Outcome::Members { members, leader }
            }
            _ => return None,
        })
    }

    fn apply(&mut self, request: &SessionRequest) -> SessionReply {
        self.index += 1;
        (self.sessions).handle(self.index, Time::ZERO, request, |command| {
            self.log.push(command[0]);
            answer(command)
        })
    }

    /// The answer to a query consists of the query, the cluster's tag, the log and the revision.
    fn read(&self, query: &[u8]) -> Bytes {
        let revision = vec![u8::MAX; self.revision.into()];
        [query, &[self.tag], &self.log, &revision].concat().into()
    }
}

fn notice(notice: &Notice) -> Outcome {
    Outcome::Value(biglock::codec::encode(notice).into())
}
