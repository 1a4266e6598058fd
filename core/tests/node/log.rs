//! The log of a node: which lines it has, and how to see them in a failing test.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use biglock::kv::{Command, KvStore};
use biglock::raft::{UsableSpace, Versions};
use biglock::{
    Clock, Config, LocalNetwork, MemoryStorage, Message, Node, NodeId, Outside, Stopped, Term, Time,
};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt;
use tracing_subscriber::prelude::*;

use crate::harness::{Once, append, bench_of, empty_snapshot, granted, heartbeat, request_vote};

/// Prints the log of the nodes if `RUST_LOG` is set, for example to `biglock=debug`. libtest shows
/// it for tests that fail, and for all with `--nocapture`.
pub fn print_log() {
    let Some(filter) = std::env::var("RUST_LOG").ok() else {
        return;
    };
    let filter: Targets = filter.parse().expect("RUST_LOG is a filter");
    let lines = fmt::layer().with_test_writer().with_filter(filter);
    // An error means that another test was first.
    let _ = tracing_subscriber::registry().with(lines).try_init();
}

/// The lines that a subscriber received from this thread, and an action for the first line.
#[derive(Clone)]
pub struct Lines(Arc<Mutex<Vec<String>>>, Arc<Mutex<Option<Once>>>);

impl Default for Lines {
    fn default() -> Lines {
        // With only one subscriber, `tracing` asks the current thread whether a line is wanted, and
        // remembers the answer of another test for all threads. So a second one always exists.
        static SECOND: OnceLock<tracing::Dispatch> = OnceLock::new();
        let empty = || Lines(Arc::default(), Arc::default());
        SECOND.get_or_init(|| tracing::Dispatch::new(empty()));
        empty()
    }
}

impl Lines {
    /// The first line runs this action.
    pub fn with_first(self, action: impl FnOnce() + Send + 'static) -> Lines {
        *self.1.lock().unwrap() = Some(Box::new(action));
        self
    }

    /// The lines that this thread logs in `body`.
    pub fn of(body: impl FnOnce()) -> Vec<String> {
        Lines::at(LevelFilter::TRACE, body)
    }

    /// Like `of`, without the lines below `level`.
    fn at(level: LevelFilter, body: impl FnOnce()) -> Vec<String> {
        let lines = Lines::default();
        tracing::subscriber::with_default(lines.clone().with(level), body);
        let lines = lines.0.lock().unwrap();
        lines.clone()
    }
}

impl tracing::Subscriber for Lines {
    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }

    fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}

    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}

    fn event(&self, event: &tracing::Event<'_>) {
        struct Line(String);
        impl tracing::field::Visit for Line {
            fn record_debug(&mut self, field: &tracing::field::Field, value: &dyn std::fmt::Debug) {
                self.0 += &format!("{field}={value:?} ");
            }
        }
        let mut line = Line(format!("{} ", event.metadata().target()));
        event.record(&mut line);
        self.0.lock().unwrap().push(line.0);
        let first = self.1.lock().unwrap().take();
        if let Some(first) = first {
            first();
        }
    }

    fn enter(&self, _: &tracing::span::Id) {}

    fn exit(&self, _: &tracing::span::Id) {}
}

/// One line for each change of the leadership, with a number, because two threads may log at the
/// same time.
#[test]
fn changes_of_the_leadership_are_logged() {
    let mut lines = Lines::of(|| {
        let bench = bench_of(3, MemoryStorage::new(), (), |config| {
            config.pre_vote = false
        });
        bench.deliver(2, 4, heartbeat());
        bench.deliver(3, 5, granted());
    });
    // Filters such as RUST_LOG select the lines by this target.
    lines.retain(|line| line.starts_with("biglock::node::engine "));
    assert_eq!(
        lines,
        [
            "biglock::node::engine message=node 2 leads term 4 node=1 change=1 term=4 leader=2 ",
            "biglock::node::engine message=no leader node=1 change=2 term=5 "
        ]
    );
}

#[test]
fn votes_and_entries_are_logged_and_heartbeats_are_not() {
    let mut lines = Lines::of(|| {
        let bench = bench_of(3, MemoryStorage::new(), (), |config| {
            config.pre_vote = false
        });
        bench.deliver(3, 1, request_vote());
        for _ in 0..3 {
            bench.deliver(2, 1, request_vote());
        }
        bench.deliver(3, 1, append(0, 0, &[1, 1], 0));
        for _ in 0..5 {
            bench.deliver(3, 1, append(2, 1, &[], 1));
        }
        bench.deliver(2, 2, append(1, 1, &[2], 1));
    });
    lines.retain(|line| !line.starts_with("biglock::node::engine "));
    // This line also appears without debug lines. It names the term in which the leader led.
    let lost = "node=1 term=1 leader=3 message=lost its leader: node 2 sent a higher term ";
    let lost = format!("biglock::node {lost}");
    let place = lines.iter().position(|line| *line == lost);
    lines.remove(place.expect("the loss is logged"));
    let expected = [
        ("enters term 1", 1),
        ("votes for node 3", 1),
        ("refuses its vote to node 2: it voted for another", 1),
        ("appends entries 1 to 2", 1),
        ("commits up to entry 1", 1),
        ("enters term 2", 2),
        (
            "removes entries that the leader does not have; the last entry is 2 of term 2",
            2,
        ),
        ("the node was shut down", 2),
    ];
    let line = |(event, term)| format!("biglock::node node=1 term={term} message={event} ");
    assert_eq!(lines, expected.map(line));
}

#[test]
fn a_node_that_stops_itself_logs_one_error() {
    let broken = Stopped::Broken { section: "test" };
    for (why, errors) in [(broken, 1), (Stopped::Shutdown, 0)] {
        let (config, transport) = (Config::new(1, [1]), LocalNetwork::new().transport(1));
        let node = Node::assemble(config, MemoryStorage::new(), transport, (), None).unwrap();
        let stop = |_| drop(node.stop(&mut Outside::caller(), why.clone()));
        let lines = Lines::at(LevelFilter::ERROR, || (0..2).for_each(stop));
        assert_eq!(lines.len(), errors, "{lines:?}");
        assert!(lines.iter().all(|line| line.contains(&why.to_string())));
    }
}

#[test]
fn an_upgrade_of_the_service_is_logged_once() {
    let (config, transport) = (Config::new(1, [1]), LocalNetwork::new().transport(1));
    let node = Node::assemble(config, MemoryStorage::new(), transport, (), None).unwrap();
    let counts = [1, 2, 2].map(|service| {
        let outside = &mut Outside::caller();
        node.monitor().enter(outside, "set the version", |state| {
            let versions = state.raft.applied_versions();
            (state.raft).record_applied_versions(Versions {
                service,
                ..versions
            })
        });
        let lines = Lines::at(LevelFilter::INFO, || node.check_leader(outside));
        let is_upgrade = |line: &&String| line.contains("upgraded to version 2");
        lines.iter().filter(is_upgrade).count()
    });
    assert_eq!(counts, [0, 1, 0]);
}

/// No voter answers, and the test's thread is the election thread.
#[test]
fn elections_that_keep_failing_cause_one_warning_that_names_the_setting() {
    let mut config = Config::new(1, [1, 2, 3]);
    (config.clock, config.pre_vote) = (Clock::manual(), false);
    let (storage, transport) = (MemoryStorage::new(), LocalNetwork::new().transport(1));
    let node = Node::assemble(config, storage, transport, (), None).expect("it starts");
    let mut outside = Outside::claim("election");
    let warnings = (1..=6).map(|campaign| {
        let lines = Lines::of(|| {
            node.monitor()
                .tick(&mut outside, Time::from_millis(campaign * 10_000));
            let _ = node
                .election_iteration(&mut outside, None)
                .expect("it runs");
        });
        let warns = |line: &&String| {
            line.contains("raise election_timeout_min") && line.contains("split votes")
        };
        lines.iter().filter(warns).count()
    });
    assert_eq!(Vec::from_iter(warnings), [0, 0, 1, 0, 0, 0]);
}

#[test]
fn a_node_with_peers_warns_at_its_start_about_a_narrow_range_of_timeouts() {
    let mut of_a_test = Config::new(1, [1, 2, 3]);
    of_a_test.clock = Clock::manual();
    for (mut config, max, warnings) in [
        (Config::new(1, [1, 2, 3]), 150, 1),
        (Config::new(1, [1, 2]), 179, 1),
        (Config::joining(1), 150, 1),
        (Config::new(1, [1, 2, 3]), 180, 0),
        (Config::new(1, [1]), 150, 0),
        (of_a_test, 150, 0),
    ] {
        config.election_timeout_max = Duration::from_millis(max);
        let (storage, transport) = (MemoryStorage::new(), LocalNetwork::new().transport(1));
        let mut lines = Lines::of(|| {
            Node::assemble(config.clone(), storage, transport, (), None).expect("it starts");
        });
        lines.retain(|line| line.contains("raise election_timeout_max to 300ms"));
        assert_eq!(lines.len(), warnings, "{config:?}");
    }
}

/// The snapshot is from before the node was added, so its members do not include the node.
#[test]
fn a_node_that_joins_is_not_warned_that_it_was_removed() {
    let (storage, transport) = (MemoryStorage::new(), LocalNetwork::new().transport(4));
    let node = Node::assemble(Config::joining(4), storage, transport, (), None).expect("it starts");
    let message = Message {
        from: NodeId(1),
        to: NodeId(4),
        term: Term(1),
        body: empty_snapshot(5, 1),
    };
    let lines = Lines::of(|| node.receive(&mut Outside::claim("receiver"), message));
    let has = |text| lines.iter().any(|line| line.contains(text));
    assert!(has("receives a snapshot") && !has("removed"), "{lines:?}");
}

#[test]
fn a_leader_logs_the_first_refusal_of_each_shortage_of_disk_space() {
    let (config, network) = (Config::new(1, [1]), LocalNetwork::new());
    let (storage, store) = (MemoryStorage::new(), KvStore::new());
    let node = Node::start(config, storage, network.transport(1), store).unwrap();
    node.read_barrier().unwrap();
    let put = |size| node.propose(Command::put("a", vec![7; size]));
    let set_space = |left| {
        let (monitor, space) = (
            node.internals().monitor(),
            UsableSpace {
                left,
                ceiling: left,
            },
        );
        monitor.enter(&mut Outside::caller(), "set the space", |state| {
            state.raft.set_space(space)
        });
    };
    for _ in 0..2 {
        set_space(1000);
        let lines =
            Lines::of(|| (0..3).for_each(|_| assert!(put(2000).is_err() && put(1).is_ok())));
        let warnings = lines.iter().filter(|line| line.contains("delete data"));
        assert_eq!(warnings.count(), 1, "{lines:?}");
        set_space(10_000);
        put(2000).unwrap().wait().unwrap();
    }
}
