//! Draws the last events of a failed test as text. Time runs downwards, and each server has a
//! column. The test's own actions, such as partitioning the network, span all columns.

use biglock::node::Event;
use biglock::raft::{AppendResult, Conflict, Refusal, VoteResult};
use biglock::{NodeId, Term, Time};

use super::recording::{Entry, Received, Recording, Server, State, What};

/// The width of the diagram.
const WIDTH: usize = 80;
/// The width of the column with the time.
const TIME: usize = 10;
/// The minimum and maximum width of a server's column. If the columns do not fit side by side, all
/// servers share one column.
const COLUMN: std::ops::RangeInclusive<usize> = 13..=32;
/// How many events and actions are drawn.
const MAX_ROWS: usize = 48;
/// Each server's last `AT_LEAST` events are always drawn, however old they are.
const AT_LEAST: usize = 2;

/// Draws the recorded events and each server's final state, followed by the failure message
/// `failed`.
pub fn draw(recording: &Recording, failed: &str) -> String {
    let columns = Columns::new(recording.servers.keys().copied().collect());
    let mut rows = rows(recording);
    rows.sort_by_key(|row| row.number);
    let mut text = columns.head();
    let mut last = String::new();
    for row in rows {
        let mut time = seconds(row.at);
        if time == last {
            time.clear()
        } else {
            last.clone_from(&time)
        }
        text += &match row.event {
            Ok((id, what)) => columns.event(&time, id, &what),
            Err(action) => columns.across(&time, action),
        };
    }
    if let Some((at, NodeId(id), cause)) = &recording.cause {
        text += &columns.across(&seconds(*at), &format!("cause: server {id} {cause}"));
    }
    text += &columns.across("", "at the end");
    text += &columns.each(|id| state(recording.servers.get(&id).and_then(|server| server.state)));
    let failed: Vec<&str> = failed.lines().map(str::trim).collect();
    let failed = wrap(&format!("FAILED: {}", failed.join(" ")), WIDTH);
    text + "\n" + &failed.join("\n") + "\n"
}

/// A row of the diagram: either a server's event (`Ok`) or an action of the test (`Err`).
struct Row<'a> {
    number: u64,
    at: Time,
    event: Result<(NodeId, String), &'a str>,
}

/// Selects the rows to draw: the `MAX_ROWS` most recent events and actions, plus each server's last
/// `AT_LEAST` events.
fn rows(recording: &Recording) -> Vec<Row<'_>> {
    let numbers = recording.servers.values().flat_map(|server| &server.events);
    let numbers = numbers.map(|entry| entry.number);
    let actions = recording.actions.iter();
    let mut numbers: Vec<u64> = numbers.chain(actions.map(|entry| entry.number)).collect();
    numbers.sort_unstable();
    let first = numbers[numbers.len().saturating_sub(MAX_ROWS)..].first();
    let first = first.copied().unwrap_or(0);

    let of_server = |(id, server): (&NodeId, &Server)| {
        let id = *id;
        let events = server.events.iter().rev().enumerate();
        let drawn = events.filter(|(back, entry)| *back < AT_LEAST || entry.number >= first);
        let row = |(_, entry): (usize, &Entry<What>)| Row {
            number: entry.number,
            at: entry.at,
            event: Ok((id, text(&entry.what))),
        };
        drawn.map(row).collect::<Vec<_>>()
    };
    let servers = recording.servers.iter().flat_map(of_server);
    let actions = recording
        .actions
        .iter()
        .filter(|entry| entry.number >= first);
    let actions = actions.map(|entry| Row {
        number: entry.number,
        at: entry.at,
        event: Err(entry.what.as_str()),
    });
    servers.chain(actions).collect()
}

struct Columns {
    ids: Vec<NodeId>,
    /// The width of each server's column, or `None` if all servers share one column.
    width: Option<usize>,
}

impl Columns {
    fn new(ids: Vec<NodeId>) -> Columns {
        // Each column begins with a space.
        let width = ((WIDTH - TIME) / ids.len().max(1)).saturating_sub(1);
        let width = (width >= *COLUMN.start()).then_some(width.min(*COLUMN.end()));
        Columns { ids, width }
    }

    fn head(&self) -> String {
        let head = match self.width {
            Some(_) => self.row("time (s)", |id| format!("server {}", id.0)),
            None => format!("{:<TIME$} event\n", "time (s)"),
        };
        head + &"-".repeat(self.all()) + "\n"
    }

    /// The width of the diagram.
    fn all(&self) -> usize {
        match self.width {
            Some(width) => TIME + self.ids.len() * (width + 1),
            None => WIDTH,
        }
    }

    /// Formats an event of one server.
    fn event(&self, time: &str, id: NodeId, what: &str) -> String {
        match self.width {
            Some(_) => self.row(time, |other| {
                if other == id {
                    what.into()
                } else {
                    String::new()
                }
            }),
            None => {
                let lines = wrap(&format!("server {}: {what}", id.0), WIDTH - TIME - 1);
                let times = std::iter::once(time).chain(std::iter::repeat(""));
                let lines = times.zip(lines);
                lines
                    .map(|(time, line)| format!("{time:<TIME$} {line}\n"))
                    .collect()
            }
        }
    }

    /// Formats one text per server: side by side, or one below the other if they share a column.
    fn each(&self, text: impl Fn(NodeId) -> String) -> String {
        match self.width {
            Some(_) => self.row("", text),
            None => self
                .ids
                .iter()
                .map(|&id| self.event("", id, &text(id)))
                .collect(),
        }
    }

    /// Formats a row with one text per column, each wrapped to the column width.
    fn row(&self, time: &str, text: impl Fn(NodeId) -> String) -> String {
        let width = self.width.unwrap_or(WIDTH);
        let cells: Vec<Vec<String>> = self.ids.iter().map(|&id| wrap(&text(id), width)).collect();
        let height = cells.iter().map(Vec::len).max().unwrap_or(0);
        let mut row = String::new();
        for line in 0..height {
            let mut text = format!("{:<TIME$}", if line == 0 { time } else { "" });
            for cell in &cells {
                let part = cell.get(line).map_or("", String::as_str);
                text += &format!(" {part:<width$}");
            }
            row += text.trim_end();
            row.push('\n');
        }
        row
    }

    /// Formats a banner that spans all columns.
    fn across(&self, time: &str, text: &str) -> String {
        let width = self.all() - TIME - 1;
        let times = std::iter::once(time).chain(std::iter::repeat(""));
        let lines = wrap(text, WIDTH - TIME - 7)
            .into_iter()
            .map(|line| format!("=== {line} "));
        times
            .zip(lines)
            .map(|(time, line)| format!("{time:<TIME$} {line:=<width$}\n"))
            .collect()
    }
}

/// Wraps `text` at word boundaries, and indents the continuation lines.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let options = textwrap::Options::new(width)
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
        .break_words(false)
        .subsequent_indent("  ");
    let lines = textwrap::wrap(text, options);
    lines.into_iter().map(String::from).collect()
}

fn seconds(at: Time) -> String {
    let millis = at.as_nanos() / 1_000_000;
    format!("{:5}.{:03}", millis / 1000, millis % 1000)
}

fn state(state: Option<State>) -> String {
    match state {
        None => "down".into(),
        Some(State {
            role,
            term,
            last,
            commit,
        }) => format!(
            "{role}, {term}, log to {}, committed to {commit}",
            last.index
        ),
    }
}

/// Describes an event briefly. The column already shows which server the event happened on, so the
/// text names only the peer.
fn text(what: &What) -> String {
    match what {
        What::Did(event) => did(event),
        What::Stopped(why) => format!("STOPS: {why}"),
        What::Received(NodeId(from), Term(term), what) => {
            let what = match what {
                Received::VoteRequest => "vote request".into(),
                Received::Vote(VoteResult::Granted) => "vote".into(),
                Received::Vote(VoteResult::Refused(why)) => format!("no vote ({})", refusal(*why)),
                Received::Vote(VoteResult::Removed { .. }) => "no vote (removed)".into(),
                Received::Heartbeat => "heartbeat".into(),
                Received::Entries(first, last) => entries(*first, *last),
                Received::Reply(AppendResult::Matched(index)) => format!("ok up to {index}"),
                Received::Reply(AppendResult::Conflict(Conflict { prev, .. })) => {
                    format!("conflict at {prev}")
                }
                Received::Reply(AppendResult::Stale) => "\"old term\"".into(),
                Received::Snapshot => "snapshot".into(),
                Received::TimeoutNow => "request to campaign".into(),
            };
            format!("< {what} from {from}, term {term}")
        }
    }
}

fn did(event: &Event) -> String {
    match event {
        Event::PreVote => "asks for pre-votes".into(),
        Event::Election => "CANDIDATE, votes for itself".into(),
        Event::Leads => "LEADER".into(),
        Event::NewTerm(Term(term)) => format!("enters term {term}"),
        Event::StepsDown(was, _) => format!("FOLLOWER, was {was}"),
        Event::Follows(NodeId(leader)) => format!("follows {leader}"),
        Event::Votes(NodeId(candidate)) => format!("votes for {candidate}"),
        Event::Refuses(NodeId(to), why) => format!("no vote for {to} ({})", refusal(*why)),
        Event::AnswersPreVote(NodeId(to), VoteResult::Granted) => format!("pre-vote for {to}"),
        Event::AnswersPreVote(NodeId(to), VoteResult::Refused(why)) => {
            format!("no pre-vote for {to} ({})", refusal(*why))
        }
        Event::Replaces(last) => format!("removes conflicting entries, log now to {}", last.index),
        Event::Appends(first, last) => format!("appends {}", entries(*first, *last)),
        Event::Commits(index) => format!("commits up to {index}"),
        Event::TakesSnapshot(index) => format!("takes snapshot up to {index}"),
        Event::ReceivesSnapshot(index) => format!("has snapshot up to {index}"),
        other => other.to_string(),
    }
}

fn entries(first: u64, last: u64) -> String {
    if first == last {
        format!("entry {last}")
    } else {
        format!("entries {first}-{last}")
    }
}

fn refusal(why: Refusal) -> &'static str {
    match why {
        Refusal::StaleTerm => "old term",
        Refusal::VotedForAnother => "has voted",
        Refusal::LogBehind => "log behind",
        Refusal::LeaderAlive => "has a leader",
        Refusal::Joining => "is joining",
        Refusal::OtherMembers => "other members",
        _ => "other reason",
    }
}
