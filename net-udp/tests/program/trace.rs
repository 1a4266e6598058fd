//! `biglock node --trace`: the trace of a real cluster conforms to the specification, and a
//! manipulated trace is refused.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use biglock_launcher::Signal;
use biglock_verify::spec::trace::{Summary, check, check_files};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::process::{Program, run};

/// Three nodes, each with durable storage and a trace file.
struct Traced(Cluster);

impl Traced {
    fn new() -> Traced {
        Traced(Cluster::reserve(3))
    }

    fn start(&self, id: usize) -> Program {
        let trace = self.trace(id);
        Program::start_node(self.command(id).arg("--trace").arg(trace))
    }

    fn command(&self, id: usize) -> Command {
        self.0.command(id, &self.0.servers(3))
    }

    fn trace(&self, id: usize) -> PathBuf {
        self.0.dir.path().join(format!("{id}.trace"))
    }

    fn traces(&self) -> Vec<PathBuf> {
        (1..=3).map(|id| self.trace(id)).collect()
    }

    fn put(&self, value: &str) {
        run(&["put", "--servers", &self.0.servers(3), "fruit", value]).succeeded();
    }
}

fn stop(nodes: impl IntoIterator<Item = Program>) {
    for node in nodes {
        node.signal(Signal::TERM);
        node.ended().succeeded();
    }
}

fn times(summary: &Summary, action: &str) -> u64 {
    summary.actions.get(action).copied().unwrap_or(0)
}

#[test]
fn the_trace_of_a_real_cluster_conforms_to_the_specification() {
    let cluster = Traced::new();
    let mut nodes: Vec<Program> = (1..=3).map(|id| cluster.start(id)).collect();
    cluster.put("apple");
    // Node 1 may be the leader or a follower. It is killed and restarted.
    let killed = nodes.remove(0);
    killed.signal(Signal::KILL);
    assert!(!killed.ended().status.success());
    cluster.put("pear");
    nodes.push(cluster.start(1));
    cluster.put("plum");
    stop(nodes);
    let summary = check_files(&cluster.traces()).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(times(&summary, "Restart"), 1, "{summary}");
    assert_eq!(summary.cut_short, 1, "the trace of node 1: {summary}");
    for action in [
        "Timeout",
        "GrantVote",
        "BecomeLeader",
        "ClientRequest",
        "AcceptEntries",
    ] {
        assert!(times(&summary, action) > 0, "{action}: {summary}");
    }
    for action in ["AdvanceCommit", "LearnCommit", "Persist"] {
        assert!(times(&summary, action) > 0, "{action}: {summary}");
    }
    // Without the trace of one node, the check assumes its actions and still succeeds. Without that
    // of a leader, it must assume some.
    let assumed = (0..3).map(|missing| {
        let mut traces = cluster.traces();
        traces.remove(missing);
        let two = check_files(&traces).unwrap_or_else(|why| panic!("{why}"));
        two.assumed
    });
    let assumed: Vec<u64> = assumed.collect();
    assert!(assumed.iter().any(|&count| count > 0), "{assumed:?}");
}

/// At first, node 1 runs without a trace. It was the first leader or voted for it. If it voted, its
/// loaded state shows that, and nothing has to be assumed.
#[test]
fn a_node_that_ran_without_a_trace_is_named_and_no_check_fails() {
    let cluster = Traced::new();
    let untraced = Program::start_node(&mut cluster.command(1));
    let (second, third) = (cluster.start(2), cluster.start(3));
    cluster.put("apple");
    stop([untraced]);
    let nodes = [cluster.start(1), second, third];
    cluster.put("pear");
    stop(nodes);
    let summary = check_files(&cluster.traces()).unwrap_or_else(|why| panic!("{why}"));
    let text = summary.to_string();
    assert_contains(
        &text,
        "1.trace does not begin with the first start of node 1",
    );
    assert_contains(&text, "start every node with `--trace` each time");
    assert_eq!(summary.late.len(), 1, "{text}");
}

/// The records of one node.
struct Records {
    path: PathBuf,
    lines: Vec<Value>,
}

impl Records {
    fn read(path: &Path) -> Records {
        let text = fs::read_to_string(path).expect("a trace");
        let line = |line| serde_json::from_str(line).expect("JSON");
        Records {
            path: path.into(),
            lines: text.lines().map(line).collect(),
        }
    }

    /// The index of the first record whose state satisfies `condition`.
    fn first(&self, condition: impl Fn(&Value) -> bool) -> Option<usize> {
        self.lines
            .iter()
            .position(|record| condition(&record["now"]))
    }

    fn text(&self) -> (PathBuf, String) {
        let line = |line: &Value| format!("{line}\n");
        (self.path.clone(), self.lines.iter().map(line).collect())
    }
}

/// The error for these traces after `change` has modified one of them.
fn error_after(all: &[Records], changed: usize, change: impl FnOnce(&mut Vec<Value>)) -> String {
    let mut files: Vec<(PathBuf, String)> = all.iter().map(Records::text).collect();
    let mut lines = all[changed].lines.clone();
    change(&mut lines);
    let path = all[changed].path.clone();
    files[changed] = Records { path, lines }.text();
    check(&files).expect_err("a manipulated trace").to_string()
}

fn assert_contains(text: &str, sentence: &str) {
    assert!(text.contains(sentence), "{sentence:?} is not in {text}");
}

#[test]
fn traces_that_violate_the_specification_are_refused() {
    let cluster = Traced::new();
    let nodes: Vec<Program> = (1..=3).map(|id| cluster.start(id)).collect();
    for value in ["apple", "pear", "plum"] {
        cluster.put(value);
    }
    stop(nodes);
    let all: Vec<Records> = cluster
        .traces()
        .iter()
        .map(|path| Records::read(path))
        .collect();
    let as_written: Vec<(PathBuf, String)> = all.iter().map(Records::text).collect();
    check(&as_written).unwrap_or_else(|why| panic!("{why}"));
    // Empty lines are ignored.
    let spaced = |(path, text): &(PathBuf, String)| (path.clone(), text.replace('\n', "\n\n"));
    let spaced: Vec<(PathBuf, String)> = as_written.iter().map(spaced).collect();
    assert_eq!(check(&spaced), check(&as_written));

    let leads = |now: &Value| now["role"] == "Leader";
    let leader = (0..3)
        .find(|&at| all[at].first(leads).is_some())
        .expect("there was a leader");
    let elected = all[leader].first(leads).expect("it was the leader");
    let term = &all[leader].lines[elected]["now"]["hard_state"]["term"];
    let voted = |now: &Value| {
        now["hard_state"]["term"] == *term && now["hard_state"]["voted_for"] == json!(leader + 1)
    };
    let voter = (0..3).find(|&at| at != leader && all[at].first(voted).is_some());
    let voter = voter.expect("another node voted for the leader");

    // A second vote in the same term: the voter also votes for itself.
    let second = error_after(&all, voter, |lines| {
        let at = all[voter].first(voted).expect("it voted");
        lines[at + 1]["now"]["hard_state"]["voted_for"] = json!(voter + 1);
    });
    assert_contains(&second, "one vote in a term (5.2)");

    // The leader commits the first entry of its term in the section that appends it, before any
    // disk has stored it.
    let early = error_after(&all, leader, |lines| {
        lines[elected]["now"]["commit"] = lines[elected]["now"]["log"][0]["index"].clone();
    });
    assert_contains(&early, "disks that make a majority (5.3)");

    // A follower loses an entry that it knows to be committed.
    let knows = |now: &Value| now["commit"].as_u64() >= Some(2);
    // Not every follower must know a commit index of 2. But a follower whose response was needed
    // for the last commit knows the earlier ones.
    let aware = (0..3).find(|&at| at != leader && all[at].first(knows).is_some());
    let aware = aware.expect("a follower knows of a commit");
    let truncated = error_after(&all, aware, |lines| {
        let at = all[aware].first(knows).expect("it knows of a commit");
        let now = &mut lines[at + 1]["now"];
        now["log"] = json!([{ "term": now["hard_state"]["term"], "index": 1 }]);
        now["log_durable"] = json!(1);
    });
    assert_contains(&truncated, "are committed (5.4, state machine safety)");

    // A node becomes the leader without an election.
    let usurper = error_after(&all, voter, |lines| {
        let at = all[voter].first(voted).expect("it voted");
        lines[at + 1]["now"]["role"] = json!("Leader");
    });
    assert_contains(&usurper, "in which it is no candidate (5.2)");

    // An incomplete line is valid only at the end, where a killed process leaves one.
    let mut files = as_written;
    let half = files[voter].1.len() - 20;
    files[voter].1.truncate(half);
    check(&files).unwrap_or_else(|why| panic!("{why}"));
    files[voter].1.push_str("\n{}\n");
    assert_contains(
        &check(&files).expect_err("two broken lines").to_string(),
        "is no record",
    );
}
