//! Checks the traces of a real cluster against the specification. `biglock node --trace FILE`
//! writes one file per node, with one line (a *record*) per critical section.
//!
//! The files have no common clock. The records within a file are ordered, but across files only
//! causality is known: for example, a node grants a vote before the candidate counts it. The check
//! therefore looks for *one* interleaving of the files in which the specification allows every
//! record. It can greedily take any record that is allowed next, because the specification's
//! history variables only grow. If no such interleaving exists, the cluster broke a rule, whatever
//! the real order was. If one exists, it is not necessarily the real order.
//!
//! Records can be missing: a killed node loses its last records, a node may have no trace file, and
//! a node may have run before tracing was enabled. As a last resort, the check assumes that such a
//! node took the step that another record depends on. The summary reports how many records needed
//! such an assumption.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use biglock::node::{Record, START};
use biglock::{HardState, NodeId, Position};
use biglock_verify_report::report::many;

use super::{Action, Cluster, Refused};

/// Statistics about traces that passed the check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of records.
    pub records: u64,
    /// The number of records that correspond to at least one action of the specification.
    pub steps: u64,
    /// How many times each action of the specification occurred, keyed by the action's name.
    pub actions: BTreeMap<String, u64>,
    /// How many times a node's trace broke off without recording a shutdown.
    pub cut_short: u64,
    /// The number of records that were accepted only by assuming an unrecorded step of another
    /// node.
    pub assumed: u64,
    /// A note for the user about each node that had already run before its trace begins. The note
    /// gives the node's term and last index at the start of the trace.
    pub late: Vec<String>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{}, {} of which change something that the specification sees:",
            many(self.records, "record"),
            self.steps
        )?;
        for (action, times) in &self.actions {
            writeln!(f, "  {times:>8}  {action}")?;
        }
        write!(
            f,
            "Every record is a step that the specification allows. {} ended without a last word; {} needed something from them, \
             or from nodes without a file.",
            match self.cut_short {
                1 => "1 life".into(),
                runs => format!("{runs} lives"),
            },
            many(self.assumed, "record")
        )?;
        for late in &self.late {
            write!(
                f,
                "\n{late} What it did before is assumed, where something needs it. {EACH_RUN}"
            )?;
        }
        Ok(())
    }
}

/// Advice that is printed when a trace may be incomplete.
const EACH_RUN: &str = "To have all of it checked, start every node with `--trace` each time, from its empty store on.";

/// What is wrong with the traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wrong {
    /// A file is not a trace, or is incomplete. Nothing was checked.
    File(String),
    /// The broken rule, and the record that breaks it.
    Rule(String),
}

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Wrong::File(why) | Wrong::Rule(why)) = self;
        f.write_str(why)
    }
}

/// The records of one node's trace that have not been checked yet.
struct Stream {
    file: PathBuf,
    records: VecDeque<(usize, Record)>,
    /// Whether the last accepted record shows that the node has stopped.
    stopped: bool,
    silent: bool,
}

impl Stream {
    /// Returns a note for the user if the trace begins with a non-empty disk, which means that the
    /// node had already run without tracing.
    fn late(&self) -> Option<String> {
        let (_, Record { node, now, .. }) = self.records.front()?;
        let (term, last) = (now.hard_state.term, now.last());
        let is_new = now.hard_state == HardState::default() && last == Position::default();
        (!is_new).then(|| {
            format!(
                "{} does not begin with the first start of {node}, which comes back there in {term}, with entries up to {}.",
                self.file.display(),
                last.index
            )
        })
    }
}

/// Checks the trace files of one cluster, one file per node.
///
/// # Errors
/// If a file is not a valid trace, or a record breaks a rule. The error gives the location.
pub fn check_files(paths: &[PathBuf]) -> Result<Summary, Wrong> {
    let read = |path: &PathBuf| {
        let text = std::fs::read_to_string(path).map_err(|e| match e.kind() {
            ErrorKind::InvalidData => no_trace(path, "it is no text"),
            _ => format!("{}: {e}", path.display()),
        })?;
        Ok((path.clone(), text))
    };
    let files: Vec<(PathBuf, String)> = paths
        .iter()
        .map(read)
        .collect::<Result<_, String>>()
        .map_err(Wrong::File)?;
    check(&files)
}

/// Like `check_files`, but takes each file's path and contents instead of reading the files.
///
/// # Errors
/// As [`check_files`].
pub fn check(files: &[(PathBuf, String)]) -> Result<Summary, Wrong> {
    let mut streams = BTreeMap::new();
    for (path, text) in files {
        let (node, stream) = parse(path, text).map_err(Wrong::File)?;
        if streams.insert(node, stream).is_some() {
            let why = format!("{}: there is another file of {node}", path.display());
            return Err(Wrong::File(why));
        }
    }
    let voters = streams.values().flat_map(|s| &s.records);
    let mut voters = voters.flat_map(|(_, record)| &record.now.voters);
    let mut cluster = Cluster::new();
    if voters.any(|voter| !streams.contains_key(voter)) {
        cluster.assume_untraced_nodes();
    }
    Merge {
        cluster,
        streams,
        summary: Summary::default(),
    }
    .run()
    .map_err(Wrong::Rule)
}

fn no_trace(path: &Path, why: &str) -> String {
    format!(
        "{} is no trace, as `biglock node --trace` writes it: {why}",
        path.display()
    )
}

fn parse(path: &Path, text: &str) -> Result<(NodeId, Stream), String> {
    let wrong = |line: usize, what: String| format!("{}:{line}: {what}", path.display());
    let mut records: VecDeque<(usize, Record)> = VecDeque::new();
    // The latest line that failed to parse. A killed process may leave a truncated line, so one
    // such line is tolerated before a restart or at the end of the file.
    let mut broken = None;
    let lines = (1..).zip(text.lines());
    for (line, text) in lines.filter(|(_, text)| !text.trim().is_empty()) {
        match serde_json::from_str::<Record>(text) {
            Ok(record) => {
                if let Some((line, what)) = broken.take()
                    && record.section != START
                {
                    return Err(wrong(line, what));
                }
                records.push_back((line, record));
            }
            Err(e) if broken.is_none() => broken = Some((line, format!("is no record: {e}"))),
            Err(_) if records.is_empty() => break,
            Err(e) => return Err(wrong(line, format!("is no record: {e}"))),
        }
    }
    let Some((line, first)) = records.front() else {
        let why = broken.map(|(line, what)| format!("line {line} {what}"));
        return Err(no_trace(path, why.as_deref().unwrap_or("it is empty")));
    };
    let node = first.node;
    if first.section != START {
        return Err(wrong(
            *line,
            "does not begin with the start of a node: give the file as the node wrote it".into(),
        ));
    }
    if let Some((line, other)) = records.iter().find(|(_, record)| record.node != node) {
        return Err(wrong(
            *line,
            format!("is of {}, and the file of {node}", other.node),
        ));
    }
    let stream = Stream {
        file: path.into(),
        records,
        stopped: false,
        silent: false,
    };
    Ok((node, stream))
}

struct Merge {
    cluster: Cluster,
    streams: BTreeMap<NodeId, Stream>,
    summary: Summary,
}

/// The outcome of trying to apply the next record of a node's trace.
enum Next {
    Taken,
    None,
    Refused(Refused),
}

impl Merge {
    fn run(mut self) -> Result<Summary, String> {
        let nodes: Vec<NodeId> = self.streams.keys().copied().collect();
        // Begin with each node's first record, its startup, which depends on no other node.
        for &node in &nodes {
            let late = self.streams[&node].late();
            self.take(node)?;
            if late.is_some() {
                self.cluster.had_run_before(node);
                self.summary.late.extend(late);
            }
        }
        loop {
            let mut waiting = Vec::new();
            let mut moved = false;
            for &node in &nodes {
                loop {
                    match self.take(node)? {
                        Next::Taken => moved = true,
                        Next::None => break,
                        Next::Refused(why) => {
                            waiting.push((node, why));
                            break;
                        }
                    }
                }
            }
            if moved {
                continue;
            }
            if waiting.is_empty() {
                return Ok(self.summary);
            }
            if !self.assume(&waiting)? {
                return Err(self.stuck(&waiting));
            }
        }
    }

    /// Applies and consumes the node's next trace record, if the specification allows it.
    fn take(&mut self, node: NodeId) -> Result<Next, String> {
        let stream = self.streams.get_mut(&node).expect("a stream of each node");
        let next = stream.records.front();
        let starts = next.is_none_or(|(_, record)| record.section == START);
        let lived = self.cluster.knows(node) && !stream.stopped;
        if starts && lived && !stream.silent {
            // The node was killed, or its file ends here.
            stream.silent = true;
            self.cluster.falls_silent(node);
            self.summary.cut_short += 1;
        }
        let Some((line, record)) = next else {
            return Ok(Next::None);
        };
        match self.cluster.record(record) {
            Ok(actions) => {
                self.summary.records += 1;
                self.summary.steps += u64::from(!actions.is_empty());
                for action in actions {
                    *self.summary.actions.entry(name(action)).or_default() += 1;
                }
                stream.stopped = record.now.stopped;
                stream.silent = false;
                stream.records.pop_front();
                Ok(Next::Taken)
            }
            Err(why) if why.missing => Ok(Next::Refused(why)),
            Err(why) => {
                // If a node restarts with an unexpected state, either its disk is faulty or it has
                // run without tracing since its previous record. The checker cannot tell which, so
                // the error mentions both causes.
                let or = if record.section == START {
                    format!(". Or it ran without a trace in between. {EACH_RUN}")
                } else {
                    String::new()
                };
                Err(format!("{}:{line}: {why}{or}", stream.file.display()))
            }
        }
    }

    /// Called when no trace can advance, because each node's next record needs a step of another
    /// node, such as a vote. Tries to accept one record by assuming that the missing step happened
    /// but was not recorded. Returns whether a record was accepted.
    fn assume(&mut self, waiting: &[(NodeId, Refused)]) -> Result<bool, String> {
        for (node, _) in waiting {
            self.cluster.assuming = true;
            let taken = self.take(*node);
            self.cluster.assuming = false;
            if let Next::Taken = taken? {
                self.summary.assumed += 1;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn stuck(&self, waiting: &[(NodeId, Refused)]) -> String {
        let mut text = String::from(
            "no order of the records explains them all; of these at least one has no cause in any file:",
        );
        for (node, why) in waiting {
            let stream = &self.streams[node];
            let line = stream.records.front().map_or(0, |(line, _)| *line);
            text += &format!("\n  {}:{line}: {why}", stream.file.display());
        }
        text + "\nOr a node did it while it ran without a trace. " + EACH_RUN
    }
}

pub(super) fn name(action: Action) -> String {
    let text = format!("{action:?}");
    let end = text.find('(').unwrap_or(text.len());
    text[..end].into()
}

#[cfg(test)]
mod tests {
    use biglock::node::TracedState;
    use biglock::raft::RoleKind;

    use super::super::tests::{at, blank, mark, stand, vote};
    use super::*;

    fn message(text: &str) -> String {
        match check(&[("1.trace".into(), text.into())]) {
            Err(Wrong::File(why)) => why,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_file_that_is_not_a_trace_is_rejected_with_a_reason() {
        for (text, why) in [
            ("", "it is empty"),
            ("\n  \n", "it is empty"),
            ("hello\n", "line 1 is no record"),
            ("\n# A page\n\nof text\n", "line 2 is no record"),
            ("{}\n{}\n", "line 1 is no record"),
        ] {
            let message = message(text);
            let words = "1.trace is no trace, as `biglock node --trace` writes it: ";
            assert!(message.starts_with(&(words.to_string() + why)), "{message}");
        }
    }

    /// Builds the trace file of node `id`. Each element of `runs` is one run of the process. It
    /// lists the node's state at startup and after each critical section, along with the entry that
    /// was added, if any. Every run ends with a shutdown record.
    fn file(id: u64, runs: &[&[(TracedState, Option<Position>)]]) -> (PathBuf, String) {
        let mut text = String::new();
        let mut write = |section: &str, now: &TracedState, new: Option<Position>| {
            let record = Record {
                node: NodeId(id),
                thread: "receiver".into(),
                section: section.into(),
                now: now.clone(),
                entries: new.map(mark).into_iter().collect(),
            };
            text += &(serde_json::to_string(&record).unwrap() + "\n");
        };
        for run in runs {
            for (nth, (now, new)) in run.iter().enumerate() {
                write(if nth == 0 { START } else { "a section" }, now, *new);
            }
            let (last, _) = run.last().unwrap();
            write("stop", &changed(last, |now| now.stopped = true), None);
        }
        (format!("{id}.trace").into(), text)
    }

    fn changed(now: &TracedState, change: impl FnOnce(&mut TracedState)) -> TracedState {
        let mut now = now.clone();
        change(&mut now);
        now
    }

    /// The trace file of node 1, which leads term 1 and commits its first entry.
    fn leader() -> (PathBuf, String) {
        let entry = at(1, 1);
        let stands = changed(&blank(), stand(1, 1));
        let leads = changed(&stands, |now| {
            (now.role, now.log) = (RoleKind::Leader, vec![entry]);
        });
        let held = changed(&leads, |now| now.log_durable = 1);
        let commits = changed(&held, |now| now.commit = 1);
        let run = [
            (blank(), None),
            (stands, None),
            (leads, Some(entry)),
            (held, None),
            (commits, None),
        ];
        file(1, &[&run])
    }

    /// The state of node 2 after it has voted for node 1, stored node 1's entry, campaigned in term
    /// 2, and restarted.
    fn follower() -> TracedState {
        changed(&blank(), |now| {
            stand(2, 2)(now);
            (now.role, now.log, now.log_durable) = (RoleKind::Follower, vec![at(1, 1)], 1);
        })
    }

    #[test]
    fn a_trace_that_starts_late_is_reported_and_earlier_steps_are_assumed() {
        let third = file(3, &[&[(blank(), None)]]);
        let late = follower();
        let entry = Some(at(1, 1));
        let second = file(2, &[&[(late.clone(), entry)]]);
        let found = check(&[leader(), second, third.clone()]).unwrap();
        assert_eq!(
            found.assumed, 2,
            "that node 1 leads, and that it commits: {found}"
        );
        let message = found.to_string();
        assert!(
            message.contains("2.trace does not begin with the first start of node 2, which comes back there in term 2, with entries up to 1."),
            "{message}"
        );
        assert!(message.ends_with(EACH_RUN), "{message}");

        // If node 2's trace starts from an empty disk, the trace is complete. The checker then must
        // not assume that node 2 voted for node 1.
        let second = file(2, &[&[(blank(), None)]]);
        let Err(Wrong::Rule(why)) = check(&[leader(), second, third]) else {
            panic!("node 1 leads without a majority");
        };
        assert!(why.contains("with 1 of the 2 durable votes"), "{why}");
        assert!(why.ends_with(EACH_RUN), "{why}");

        // Node 2's trace starts in term 2, so the checker may assume its steps only up to that
        // term. In particular, it must not assume that node 2 voted for node 3 in term 3.
        let follows = changed(&blank(), vote(2, None));
        let stands = changed(&follows, stand(3, 3));
        let leads = changed(&stands, |now| now.role = RoleKind::Leader);
        let third = file(
            3,
            &[&[
                (blank(), None),
                (follows, None),
                (stands, None),
                (leads, None),
            ]],
        );
        let second = file(2, &[&[(late, entry)]]);
        let Err(Wrong::Rule(why)) = check(&[leader(), second, third]) else {
            panic!("node 3 leads without a majority");
        };
        assert!(why.contains("leads term 3 with 1 of the 2"), "{why}");
    }

    /// Node 2 runs untraced between two traced runs, so it restarts with disk contents that no
    /// record explains. The error must mention an untraced run as a possible cause.
    #[test]
    fn the_error_suggests_an_untraced_run_as_a_cause() {
        let first = [(blank(), None)];
        let again = [(follower(), Some(at(1, 1)))];
        let files = [
            leader(),
            file(2, &[&first, &again]),
            file(3, &[&[(blank(), None)]]),
        ];
        let Err(Wrong::Rule(why)) = check(&files) else {
            panic!("it has a vote that it never gave");
        };
        let expected = "2.trace:3: refinement: node 2 starts again in term 2 with a vote for";
        assert!(why.contains(expected), "{why}");
        assert!(
            why.contains("Or it ran without a trace in between"),
            "{why}"
        );
    }

    #[test]
    fn the_summary_uses_the_singular_for_a_count_of_one() {
        let text = Summary {
            records: 1,
            cut_short: 1,
            assumed: 1,
            ..Summary::default()
        }
        .to_string();
        assert!(text.starts_with("1 record, 0 of which"), "{text}");
        assert!(text.contains("1 life ended"), "{text}");
        assert!(text.contains("1 record needed"), "{text}");
    }
}
