//! Tests how a topic such as `election` on the command line is expanded into a benchmark filter.

use biglock_benches::support::filter::translate;

fn translated(line: &str, target: &str) -> Option<String> {
    translate(
        &line.split(';').map(String::from).collect::<Vec<_>>(),
        target,
    )
}

#[test]
fn a_topic_selects_the_benchmarks_of_its_target() {
    for (line, target, filter) in [
        ("election;--bench", "elections", "()"),
        ("--quick;^elections", "elections", "^()"),
        ("election/3 nodes", "elections", "()3 nodes"),
        ("election.*UDP;-s;main", "elections", "().*UDP"),
        ("elections|outages", "elections", "()|outages"),
        ("elections|outages", "outage", "elections|outage()"),
        ("failovers/UDP", "failover", "failover()/UDP"),
        ("commits?, 3", "replication", "commit()?, 3"),
        ("--sample-size=10;replication", "replication", "()"),
    ] {
        assert_eq!(translated(line, target).as_deref(), Some(filter), "{line}");
    }
}

#[test]
fn other_filters_and_the_values_of_options_keep_their_meaning() {
    assert_eq!(translated("election", "outage"), None);
    for line in [
        "--bench",
        "3 nodes/UDP",
        "commit;--save-baseline;election",
        "--baseline=election;commit",
        "election;--exact",
        "--ignored;election",
    ] {
        assert_eq!(translated(line, "elections"), None, "{line}");
    }
}
