//! Keeps `docs/one-election.md`: a transcript of one election and one command, message by message.
//!
//! Three nodes run the protocol in virtual time, with the default settings and fixed seeds. So the
//! transcript is the same on every machine, and this test fails when the protocol changes it. To
//! accept a change, run the test with the variable [`UPDATE`] set, and read the difference.

use std::path::Path;
use std::time::Duration;

use biglock::raft::{
    AppendResult, Body, Members, Payload, Raft, RoleKind, Settings, Stored, VoteResult,
};
use biglock::{Message, NodeId, Time};
use biglock_doubles::cluster::Server;

/// If this environment variable is set, the test writes the file instead of comparing it.
const UPDATE: &str = "BIGLOCK_GOLDEN";

/// The time that every message needs.
const DELAY: Duration = Duration::from_millis(5);

/// How long after its election the leader receives the command.
const CLIENT_WAITS: Duration = Duration::from_millis(20);

const INTRODUCTION: &str = "\
# One election, message by message

Three nodes start without a leader, elect one, and replicate their first command. The protocol runs
in virtual time with the default settings and fixed seeds. Every message takes 5 ms, and disk writes
are instant. A node persists its changes before sending any message that depends on them.

Section numbers refer to the [extended Raft paper](https://raft.github.io/raft.pdf). Message fields
used only for reads and leases are omitted.

`core/tests/paper/transcript.rs` generates this page and fails if the protocol behaves differently.

The diagram gives an overview. It omits node 2's replies, which arrive after a majority has already
been reached.

```mermaid
sequenceDiagram
    participant A as node 1
    participant C as node 3
    participant B as node 2
    Note over C: election timeout
    C->>A: PreVote
    C->>B: PreVote
    A-->>C: granted
    Note over C: 2 of 3: candidate in term 1
    C->>A: RequestVote
    C->>B: RequestVote
    Note over A: writes its vote
    A-->>C: granted
    Note over C: 2 of 3: leader
    C->>A: AppendEntries, entry 1
    C->>B: AppendEntries, entry 1
    Note over A: writes entry 1
    A-->>C: has entry 1
    Note over C: 2 of 3: entry 1 is committed
```
";

const PRE_VOTE: &str = "\
## Pre-vote

All nodes start as followers, and the one whose election timeout fires first campaigns (5.2). Before
incrementing its term, it asks whether the others would vote for it. This pre-vote comes from
section 9.6 of Ongaro's dissertation, and keeps a partitioned node from disrupting the cluster.
";

const ELECTION: &str = "\
## Election

Node 3 now has two of three pre-votes, including its own, so it starts a new term, votes for itself
and requests votes (5.2). A voter grants at most one vote per term, and only if the candidate's log
is at least as up to date as its own (5.4.1).
";

const LEADER: &str = "\
## The leader commits an entry of its term

With two votes, node 3 becomes the leader. It appends a no-op entry and sends it in its first
AppendEntries (section 8). The entry is committed once a majority has stored it (5.3, 5.4.2). The
followers learn the new commit index from the next AppendEntries.
";

const COMMAND: &str = "\
## The first command

The leader answers the client when it has committed and applied the command.
";

/// The end of the page. The transcript has no threads, so it does not check this text.
const THREADS: &str = r#"
## Threads and locks

In a real node, each step above is a critical section under the node's single lock. Threads send
messages and write to disk only between critical sections. The table shows which thread runs each
step, and the name that the critical section has in traces. A *receiver* is a transport thread that
passes incoming messages to the node.

| thread | section | step |
|---|---|---|
| election | "campaign" | wakes at the deadline, queues PreVote, and keeps a `Ballot` that names this campaign |
| receiver | "handle a message" | counts a pre-vote; the deciding one wakes the election thread |
| election | "count the votes" | checks the ballot, and starts the election; without pre-vote, "campaign" does |
| the same | "finish a write" | reports term and vote as durable, so the node's own vote counts |
| a voter's receiver | "handle a message", "finish a write" | grants the vote, writes it, then replies |
| receiver | "handle a message" | counts a vote; the deciding one wakes the election thread |
| election | "count the votes" | checks the ballot again, becomes the leader, and queues the first entry |

From then on, the leader thread sends the heartbeats.

In this first election the log is empty, so the candidate persists its own vote before it requests
votes. In later elections it [usually does both in parallel](design.md#elections).

Anything can happen between two critical sections. If the node sees a higher term, its campaign is
abandoned. If a voter crashes, it has either persisted its vote or not yet sent it. A duplicate vote
counts once, and a vote from another term is ignored. The loom models `votes-*`, `campaign-*` and
`durable-*` check these cases in every interleaving.
"#;

/// The state of a node that the transcript shows.
#[derive(Clone, PartialEq)]
struct View {
    role: RoleKind,
    term: u64,
    vote: Option<NodeId>,
    /// The votes or pre-votes received, during a campaign.
    received: Option<usize>,
    leader: Option<NodeId>,
    last: u64,
    commit: u64,
    applied: u64,
}

impl View {
    fn of(raft: &Raft) -> View {
        View {
            role: raft.role().kind(),
            term: raft.term().0,
            vote: raft.hard_state().voted_for,
            received: raft.role().tally().map(|tally| tally.granted.len()),
            leader: raft.leader(),
            last: raft.log().last().index,
            commit: raft.commit(),
            applied: raft.applied(),
        }
    }

    /// The differences between this state and a later one.
    fn changes(&self, new: &View) -> String {
        let number =
            |name: &str, old: u64, new: u64| (old != new).then(|| format!("{name} {old} -> {new}"));
        let node = |name: &str, old: Option<NodeId>, new: Option<NodeId>| {
            let new_name = new.map_or("none".to_string(), |id| id.to_string());
            (old != new).then(|| format!("{name} {new_name}"))
        };
        let received = (self.received != new.received || self.role != new.role)
            .then_some(new.received)
            .flatten()
            .map(|votes| match new.role {
                RoleKind::PreCandidate => format!("{votes} of 3 pre-votes received"),
                _ => format!("{votes} of 3 votes received"),
            });
        let role = (self.role != new.role).then(|| format!("role {} -> {}", self.role, new.role));
        let changes = [
            role,
            number("term", self.term, new.term),
            node("vote for", self.vote, new.vote),
            received,
            node("leader", self.leader, new.leader),
            number("last log index", self.last, new.last),
            number("commit index", self.commit, new.commit),
            number("last applied", self.applied, new.applied),
        ];
        let changes: Vec<String> = changes.into_iter().flatten().collect();
        if changes.is_empty() {
            "nothing".into()
        } else {
            changes.join(", ")
        }
    }
}

/// The fields of a message, with the names of figure 2.
fn fields(message: &Message) -> String {
    let answer = |answer: &VoteResult| match answer {
        VoteResult::Granted => "granted".to_string(),
        VoteResult::Refused(_) | VoteResult::Removed { .. } => answer.to_string(),
    };
    let body = match &message.body {
        Body::PreVote { last, .. } | Body::RequestVote { last, .. } => {
            format!("last log index {}, last log {}", last.index, last.term)
        }
        Body::PreVoteReply { answer: a, .. } | Body::VoteReply { answer: a } => answer(a),
        Body::AppendEntries {
            prev,
            entries,
            commit,
            ..
        } => {
            let entries = match entries.first().map(|entry| &entry.payload) {
                None => "no entries".to_string(),
                Some(Payload::Noop) => format!("entry {} without a command", prev.index + 1),
                Some(_) => format!("entry {} with the command", prev.index + 1),
            };
            format!(
                "prev log index {}, prev log {}, {entries}, leader commit {commit}",
                prev.index, prev.term
            )
        }
        Body::AppendReply { answer, .. } => match answer {
            AppendResult::Matched(index) => format!("success, match index {index}"),
            AppendResult::Conflict(conflict) => format!("no match at index {}", conflict.prev),
            AppendResult::Stale => "the term is over".to_string(),
        },
        other => panic!("a healthy election has no {}", other.name()),
    };
    format!("{}, {body}", message.term)
}

/// Three nodes, the messages between them, and the text so far.
struct Transcript {
    now: Time,
    servers: Vec<Server>,
    /// Messages with their arrival time, in the order in which they were sent.
    wire: Vec<(Time, Message)>,
    text: String,
    /// The description of the previous step.
    previous: String,
}

impl Transcript {
    fn new() -> Transcript {
        let members = Members::voting((1..=3).map(NodeId));
        let start = |id| {
            let settings = Settings::new(NodeId(id), members.clone());
            Server::new(settings, Time::ZERO, Stored::default())
        };
        Transcript {
            now: Time::ZERO,
            servers: (1..=3).map(start).collect(),
            wire: Vec::new(),
            text: INTRODUCTION.to_string(),
            previous: String::new(),
        }
    }

    fn section(&mut self, introduction: &str) {
        self.text += &format!("\n{introduction}\n");
    }

    /// Runs one step of a node, and describes its effect.
    fn step(&mut self, node: usize, cause: &str, act: impl FnOnce(&mut Server, Time)) {
        let server = &mut self.servers[node];
        let before = View::of(&server.raft);
        act(server, self.now);
        server.sync();
        server.apply();
        let changes = before.changes(&View::of(&server.raft));
        let sent = server.raft.take_messages();
        let millis = self.now.as_nanos() / 100_000;
        let mut text = format!(
            "- **{}.{} ms**: {cause}\n  Changes: {changes}.\n",
            millis / 10,
            millis % 10
        );
        if let Some(first) = sent.first() {
            let to: Vec<String> = sent.iter().map(|message| message.to.to_string()).collect();
            let (name, to) = (first.body.name(), to.join(" and "));
            assert!(sent.iter().all(|message| message.body.name() == name));
            text += &format!("  Sends {name} to {to}.\n");
        }
        let [previous, own] = [node, node + 1].map(|id| format!("Node {id} receives"));
        if text == self.previous.replace(&previous, &own) {
            self.text += &format!("  Node {} does the same.\n", node + 1);
        } else {
            self.text += &text;
        }
        self.previous = text;
        let arrival = self.now + DELAY;
        self.wire
            .extend(sent.into_iter().map(|message| (arrival, message)));
    }

    /// Handles the next event: the arrival of a message, or else a timer.
    fn next(&mut self) {
        let arrival = self.wire.first().map_or(Time::NEVER, |(at, _)| *at);
        let timer = |node: &usize| self.servers[*node].timer();
        let node = (0..3).min_by_key(timer).expect("there are three");
        self.now = arrival.min(timer(&node));
        if self.now == arrival {
            let (_, message) = self.wire.remove(0);
            let name = message.body.name();
            let (from, to) = (message.from, message.to);
            let cause = format!(
                "Node {} receives {name} from {from}:\n  {}.",
                to.0,
                fields(&message)
            );
            return self.step(to.0 as usize - 1, &cause, |server, now| {
                server.receive(now, message);
            });
        }
        let id = node + 1;
        let cause = match self.servers[node].raft.role().kind() {
            RoleKind::Leader => format!("Heartbeats of node {id} are due."),
            _ => format!("The election timeout of node {id} has passed."),
        };
        self.step(node, &cause, Server::timer_fires);
    }

    /// The node whose campaign is decided, but whose votes are not counted yet.
    fn decided(&self) -> Option<usize> {
        let decided = |server: &Server| server.ballot.is_some() && server.raft.standing().is_some();
        self.servers.iter().position(decided)
    }
}

/// The whole page.
fn transcript() -> String {
    let mut run = Transcript::new();
    run.section(PRE_VOTE);
    let mut command = None;
    let mut client = Time::NEVER;
    for _ in 0..200 {
        if let Some(node) = run.decided() {
            let id = node + 1;
            match run.servers[node].raft.role().kind() {
                RoleKind::PreCandidate => run.section(ELECTION),
                _ => {
                    run.section(LEADER);
                    client = run.now + CLIENT_WAITS;
                }
            }
            let cause = format!("Node {id} counts the votes: it has a majority.");
            run.step(node, &cause, Server::count_votes);
            continue;
        }
        let leads = |server: &Server| server.raft.role().kind() == RoleKind::Leader;
        let next = run.wire.first().map_or(Time::NEVER, |(at, _)| *at);
        if client <= next
            && command.is_none()
            && let Some(leader) = run.servers.iter().position(leads)
        {
            run.section(COMMAND);
            run.now = client;
            let cause = format!("Node {} receives a command from a client.", leader + 1);
            run.step(leader, &cause, |server, now| {
                let at = server.at(now);
                let payload = biglock_doubles::cluster::command(b"x = 1");
                let position = server.raft.propose(at, payload).expect("it leads");
                command = Some(position.index);
            });
            continue;
        }
        run.next();
        let applied = |server: &Server| command.is_some_and(|at| server.raft.applied() >= at);
        if run.servers.iter().all(applied) {
            run.text += "\nAll nodes have applied the command.\n";
            return run.text + THREADS;
        }
    }
    panic!("no end after 200 steps:\n{}", run.text);
}

/// The first line in which the texts differ, and how to update the file. `None` if they are equal.
fn difference(kept: &str, new: &str) -> Option<String> {
    let lines = kept.lines().count().max(new.lines().count());
    let line = |text: &str, at| {
        text.lines()
            .nth(at)
            .unwrap_or("(end of the text)")
            .to_string()
    };
    let at = (0..lines).find(|&at| line(kept, at) != line(new, at))?;
    Some(format!(
        "docs/one-election.md differs from the protocol in line {}:\n  \
         file:     {}\n  protocol: {}\n\
         If the change is intended, update the file:\n  \
         {UPDATE}=1 cargo test -p biglock --test paper transcript",
        at + 1,
        line(kept, at),
        line(new, at),
    ))
}

#[test]
fn the_documented_election_is_what_the_protocol_does() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/one-election.md");
    let new = transcript();
    if std::env::var_os(UPDATE).is_some() {
        std::fs::write(&path, new).expect("the file can be written");
        return;
    }
    let kept = std::fs::read_to_string(&path).unwrap_or_default();
    if let Some(difference) = difference(&kept, &new) {
        panic!("{difference}");
    }
}

#[test]
fn a_difference_names_the_line_and_the_variable() {
    assert_eq!(difference("a\nb\n", "a\nb\n"), None);
    let changed = difference("a\nb\n", "a\nc\n").expect("they differ");
    assert!(
        changed.contains("line 2:\n  file:     b\n  protocol: c\n"),
        "{changed}"
    );
    assert!(changed.contains("BIGLOCK_GOLDEN=1 cargo test"), "{changed}");
    assert!(difference("a\n", "a\nb\n").is_some(), "a missing line");
    assert!(difference("a\nb\n", "a\n").is_some(), "an extra line");
}
