//! The log and the replicated state that all nodes of a site share, with the shipped session table.
//! It serves single calls and batches by the rules of `server/batches.rs`, and records every call.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use biglock::codec::{decode, encode};
use biglock::raft::Sessions;
use biglock::{SessionReply, SessionRequest, Time};
use biglock_udp::codec::{AnyAsk, CallOutcome, NumberedCommand, Outcome};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::ms;
use super::network::Socket;

/// The server's limits for the reply to a batch.
const MAX_BATCH_BYTES: usize = 48 << 10;
const MAX_BATCHED_CALL: usize = 16 << 10;
const BYTES_PER_CALL: usize = 16;
const MAX_QUERY_TIME: Duration = ms(5);

/// A command or query that tells the node how long it takes, and how long its answer is.
#[derive(Serialize, Deserialize)]
pub struct Script {
    /// Identifies the call in the test.
    pub call: usize,
    pub work: Duration,
    pub answer_length: usize,
    pub padding: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Answer {
    pub call: usize,
    /// The number of commands that had run, including this one.
    pub version: usize,
    pub padding: Bytes,
}

/// A command's session and sequence number. `None` for a read.
pub type Number = Option<(u64, u64)>;

/// A request with calls, or an empty batch, that has reached a node.
#[derive(Clone, Debug)]
pub struct Request {
    pub socket: Socket,
    pub is_batch: bool,
    pub calls: Vec<(usize, Number)>,
}

/// Identifies a request that waits for the log.
#[derive(Clone, Copy)]
pub struct Origin {
    pub host: u64,
    pub socket: Socket,
    pub xid: u64,
}

/// A request's entries, which are applied one at a time.
struct Proposal {
    origin: Origin,
    is_batch: bool,
    /// Each with the time at which it is applied. A refused or lost entry has only its outcome.
    entries: VecDeque<(Time, Result<SessionRequest, Outcome>)>,
    outcomes: Vec<Outcome>,
}

#[derive(Default)]
pub struct Store {
    pub sessions: Sessions,
    pub max_command: Option<usize>,
    /// The leader refuses this call once as busy, together with the rest of its batch.
    pub refuses: Option<usize>,
    /// The session ends just before this call is applied.
    pub expires_before: Option<usize>,
    pub requests: Vec<Request>,
    /// How often each call has been appended to the log.
    pub appends: BTreeMap<usize, usize>,
    /// The calls that the state machine has run, in order.
    pub ran: Vec<usize>,
    uncommitted: VecDeque<Proposal>,
    index: u64,
    /// When the state machine will have applied all entries.
    free: Time,
}

impl Script {
    fn of(bytes: &[u8]) -> Script {
        decode(bytes).unwrap()
    }

    fn answer(&self, version: usize) -> Bytes {
        let answer = Answer {
            call: self.call,
            version,
            padding: vec![0; self.answer_length].into(),
        };
        encode(&answer).into()
    }
}

fn session_requests(ask: &AnyAsk) -> Vec<SessionRequest> {
    match *ask {
        AnyAsk::Session(ref request) => vec![request.clone()],
        AnyAsk::Commands {
            session,
            seen,
            ref commands,
        } => {
            let request = |NumberedCommand { sequence, command }| SessionRequest::Call {
                session,
                sequence,
                seen,
                command,
            };
            commands.iter().cloned().map(request).collect()
        }
        _ => Vec::new(),
    }
}

fn command_of(request: &SessionRequest) -> Option<(Script, (u64, u64))> {
    match request {
        SessionRequest::Call {
            session,
            sequence,
            command,
            ..
        } => Some((Script::of(command), (*session, *sequence))),
        _ => None,
    }
}

fn queries(ask: &AnyAsk) -> &[Bytes] {
    match ask {
        AnyAsk::Read(query) => std::slice::from_ref(query),
        AnyAsk::Reads(queries) => queries,
        _ => &[],
    }
}

pub fn calls_of(ask: &AnyAsk) -> Vec<(usize, Number)> {
    let (requests, queries) = (session_requests(ask), queries(ask).iter());
    let commands = requests.iter().filter_map(command_of);
    let commands = commands.map(|(script, number)| (script.call, Some(number)));
    (commands.chain(queries.map(|query| (Script::of(query).call, None)))).collect()
}

impl Store {
    pub fn record(&mut self, socket: Socket, ask: &AnyAsk) {
        let is_batch = matches!(ask, AnyAsk::Commands { .. } | AnyAsk::Reads(_));
        let calls = calls_of(ask);
        if is_batch || !calls.is_empty() {
            self.requests.push(Request {
                socket,
                is_batch,
                calls,
            });
        }
    }

    /// Answers from the state at the request's arrival, which is the oldest state that is allowed.
    /// Returns when the reply leaves, if the read barrier is passed at `start`.
    pub fn read(&self, start: Time, ask: AnyAsk) -> (Time, Outcome) {
        let (mut work, mut answers) = (Duration::ZERO, Vec::new());
        for script in queries(&ask).iter().map(|query| Script::of(query)) {
            if work < MAX_QUERY_TIME {
                answers.push(Outcome::Value(script.answer(self.ran.len())));
                work += script.work;
            }
        }
        let is_batch = matches!(ask, AnyAsk::Reads(_));
        (start + work, reply(answers, is_batch))
    }

    /// Appends a request's entries, which commit at `commit`. A duplicate takes 10 % of the work.
    pub fn append(&mut self, commit: Time, origin: Origin, ask: AnyAsk) {
        let (mut entries, mut is_refused) = (VecDeque::new(), false);
        for request in session_requests(&ask) {
            let (size, limit) = (request.command_len(), self.max_command);
            let script = command_of(&request).map(|(script, _)| script);
            let call = script.as_ref().map(|script| script.call);
            is_refused |= self.refuses.take_if(|it| Some(*it) == call).is_some();
            entries.push_back(if is_refused {
                (Time::ZERO, Err(Outcome::Busy))
            } else if let Some(limit) = limit.filter(|limit| size > *limit) {
                let (size, limit) = (size as u64, limit as u64);
                (Time::ZERO, Err(Outcome::TooLarge { size, limit }))
            } else {
                self.free = self.free.max(commit);
                if let Some(Script { call, work, .. }) = script {
                    let appends = self.appends.entry(call).or_default();
                    *appends += 1;
                    self.free = self.free + if *appends == 1 { work } else { work / 10 };
                }
                (self.free, Ok(request))
            });
        }
        self.uncommitted.push_back(Proposal {
            origin,
            is_batch: matches!(ask, AnyAsk::Commands { .. }),
            entries,
            outcomes: Vec::new(),
        });
    }

    /// Loses all uncommitted entries after the first `kept`.
    pub fn truncate(&mut self, kept: usize) {
        let entries = self.uncommitted.iter_mut().flat_map(|it| &mut it.entries);
        for entry in entries.filter(|(_, entry)| entry.is_ok()).skip(kept) {
            *entry = (Time::ZERO, Err(Outcome::Undecided));
        }
    }

    pub fn due(&self) -> Time {
        (self.uncommitted.front()).map_or(Time::NEVER, |proposal| proposal.entries[0].0)
    }

    /// Applies the entries that are due, up to the first request that this completes.
    pub fn commit(&mut self, now: Time) -> Option<(Origin, Outcome)> {
        while self.due() <= now {
            let mut proposal = self.uncommitted.pop_front()?;
            proposal.outcomes.push(match proposal.entries.pop_front()? {
                (_, Ok(request)) => Outcome::Session(self.apply(now, &request)),
                (_, Err(outcome)) => outcome,
            });
            if proposal.entries.is_empty() {
                return Some((proposal.origin, reply(proposal.outcomes, proposal.is_batch)));
            }
            self.uncommitted.push_front(proposal);
        }
        None
    }

    fn apply(&mut self, now: Time, request: &SessionRequest) -> SessionReply {
        if let Some((script, (session, _))) = command_of(request)
            && (self.expires_before.take_if(|it| *it == script.call)).is_some()
        {
            self.apply(now, &SessionRequest::Close { session });
        }
        self.index += 1;
        self.sessions.handle(self.index, now, request, |command| {
            let script = Script::of(command);
            self.ran.push(script.call);
            script.answer(self.ran.len())
        })
    }
}

/// The reply to a batch covers its calls up to the first one that is undecided or does not fit.
fn reply(mut outcomes: Vec<Outcome>, is_batch: bool) -> Outcome {
    if !is_batch {
        return outcomes.remove(0);
    }
    let (mut list, mut bytes) = (Vec::new(), 0);
    for outcome in outcomes {
        list.push(match outcome {
            Outcome::Session(SessionReply::Done(result)) | Outcome::Value(result) => {
                let size = result.len();
                if size > MAX_BATCHED_CALL {
                    CallOutcome::SendAlone { size: size as u64 }
                } else {
                    bytes += size;
                    CallOutcome::Done(result)
                }
            }
            Outcome::Session(_) => CallOutcome::SessionExpired,
            Outcome::TooLarge { size, limit } => CallOutcome::TooLarge { size, limit },
            refusal if list.is_empty() => return refusal,
            _ => break,
        });
        if bytes + BYTES_PER_CALL * list.len() > MAX_BATCH_BYTES {
            list.pop();
            break;
        }
    }
    Outcome::Value(encode(&list).into())
}
