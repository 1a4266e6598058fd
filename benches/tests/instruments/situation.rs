//! Tests the `situation` benchmark: its arguments, its results and the timeouts that it suggests.

use std::fs;

use biglock_benches::failover::scenario::{Samples, Scenario, Timeouts, Workload};
use biglock_benches::situation::arguments::Arguments;
use biglock_benches::situation::results::Results;
use biglock_benches::situation::run;
use biglock_benches::situation::suggestion::{suggest, with_suggestion};
use biglock_benches::support::reservoir::{self, CAPACITY};
use clap::Parser;
use serde_json::Value;
use tempfile::TempDir;

use crate::scratch;

fn parse(line: &str) -> Result<Arguments, String> {
    let words = std::iter::once("situation").chain(line.split_whitespace());
    Arguments::try_parse_from(words).map_err(|why| why.to_string())
}

fn scenario(line: &str) -> Result<Scenario, String> {
    parse(line)?.scenario()
}

#[test]
fn an_impossible_value_is_named_with_a_remedy() {
    for (line, error) in [
        ("--nodes 2", "--nodes is 2: give 3 to 9"),
        ("--nodes 10", "--nodes is 10: give 3 to 9"),
        ("--nodes -3", "invalid value '-3' for '--nodes"),
        (
            "--loss-percent 100",
            "--loss-percent is 100: give at least 0",
        ),
        ("--loss-percent -1", "--loss-percent is -1: give at least 0"),
        ("--loss-percent NaN", "--loss-percent is NaN"),
        (
            "--round-trip-ms -5",
            "--round-trip-ms is -5: give 0 to 60000",
        ),
        ("--jitter-ms inf", "--jitter-ms is inf: give 0 to 60000"),
        ("--sync-ms 1e9", "--sync-ms is 1000000000: give 0 to 60000"),
        (
            "--election-timeout-min-ms 18446744073709551615",
            "give 0 to 60000",
        ),
        ("--election-timeout-min-ms 0", "make it at most half"),
        (
            "--election-timeout-max-ms 100",
            "is longer than the maximum",
        ),
        ("--heartbeat-ms 0", "the heartbeat is zero"),
        ("--heartbeat-ms 100", "make it at most half"),
        ("--failure flood", "killed, dead, silent, terminated"),
        ("--failure dead --loss-percent 1", "omit the round trip"),
        ("--etcd --sync-ms 1", "cannot be used with"),
        ("--rounds 0 --seconds 0", "raise one of them"),
        ("--writers 0", "--writers is 0: give 1 to 256"),
        ("--writers 257", "--writers is 257: give 1 to 256"),
        ("--bytes 1048577", "give at most 1048576"),
        ("--writers 2 --seconds 0", "only during --seconds"),
        ("--pre-vote maybe", "true, false"),
        ("--busy 100000", "give at most 1024"),
        ("--program missing", "which is no file"),
        ("--program missing --sync-ms 1", "omit one of them"),
    ] {
        let why = scenario(line).expect_err(line);
        assert!(why.contains(error), "{line}: {why}");
    }
}

#[test]
fn the_other_timers_follow_the_minimum_timeout() {
    let timeouts = |line| scenario(line).expect(line).timeouts;
    assert_eq!(timeouts("--bench"), Timeouts::DEFAULT);
    assert_eq!(
        timeouts("--election-timeout-min-ms 1000"),
        Timeouts::new(1000, 2000, 200)
    );
}

#[test]
fn the_suggestion_covers_the_network_the_disk_the_machine_and_needless_elections() {
    let quiet = Samples::default();
    let slow_writes = Samples {
        writes: vec![100_000_000],
        ..Samples::default()
    };
    let stalls = Samples {
        stall: 40_000_000,
        ..Samples::default()
    };
    let unstable = Samples {
        needless_elections: 1,
        ..Samples::default()
    };
    for (line, samples, (min, heartbeat)) in [
        ("", &quiet, (50, 10)),
        ("--round-trip-ms 80 --jitter-ms 10", &quiet, (600, 120)),
        ("--sync-ms 500", &quiet, (1500, 300)),
        ("--loss-percent 20", &quiet, (50, 5)),
        ("--loss-percent 90", &quiet, (270, 2)),
        ("", &slow_writes, (300, 60)),
        ("", &stalls, (120, 24)),
        ("", &unstable, (300, 60)),
    ] {
        let suggested = suggest(&scenario(line).expect(line), samples).timeouts;
        assert_eq!(suggested, Timeouts::new(min, 2 * min, heartbeat), "{line}");
        let again = scenario(&suggested.flags().join(" ")).expect("valid flags");
        assert_eq!(again.timeouts, suggested);
    }
}

#[test]
fn a_long_run_counts_every_write_in_bounded_memory() {
    // The writes of the first third take 1 ms and the others 4 ms, apart from two outliers.
    let mut samples = Samples::default();
    for (count, millis) in [(1, 0), (CAPACITY, 1), (1, 900), (2 * CAPACITY, 4)] {
        for _ in 0..count {
            let nanos = millis * 1_000_000;
            reservoir::record(&mut samples.writes, &mut samples.omitted_writes, nanos);
        }
    }
    assert_eq!(samples.writes.len(), CAPACITY);
    let table = Results::new(scenario("").unwrap(), Workload::LIGHT, 0, samples).table();
    let words = table.split_whitespace().collect::<Vec<_>>().join(" ");
    let row = format!("write {} 0.0 4.0 3.0 4.0 4.0 900.0", 3 * CAPACITY + 2);
    assert!(words.contains(&row), "{table}");
}

#[test]
fn the_table_and_the_json_have_the_same_figures() {
    let samples = Samples {
        outages: vec![30_000_000, 10_000_000, 110_000_000],
        writes: vec![50_000_000; 100],
        failed_writes: 6,
        split_votes: 2,
        needless_elections: 4,
        ..Samples::default()
    };
    let line = "--loss-percent 7 --round-trip-ms 20 --election-timeout-min-ms 300";
    let results = Results::new(scenario(line).expect(line), Workload::LIGHT, 0, samples);
    let table = results.table();
    let words = table.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "loss 7 %",
        "outage 3 10.0 30.0 50.0 110.0 - 110.0",
        "100 2.50 2.50 2.50 2.50 2.50 2.50 the same in round trips",
        "Failed writes: 6",
        "Measured: --election-timeout-min-ms=300 --election-timeout-max-ms=600 --heartbeat-ms=60",
        "votes: 2 in 3",
        "elections: 4 in",
    ] {
        assert!(words.contains(part), "{part}: {table}");
    }
    let json: Value = serde_json::from_str(&results.json()).expect("JSON");
    assert_eq!(json["outage_ms"]["mean"], 50.0);
    assert_eq!(json["outage_ms"]["samples"][2], 110.0);
    assert_eq!(json["outage_ms"]["p99"], 110.0);
    assert_eq!(json["failed_writes"], 6);
    assert_eq!(json["split_votes"], 2);
    assert_eq!(json["needless_elections"], 4);
}

#[test]
#[cfg_attr(not(unix), ignore = "needs the signals of Unix")]
fn a_run_with_a_slow_network_and_disk_reports_its_progress_and_writes_both_files() {
    let line = "--failure killed --rounds 1 --seconds 1 --round-trip-ms 10 --sync-ms 15 \
        --writers 3 --bytes 4000";
    let (dir, mut progress) = (TempDir::new_in(scratch()).expect("a directory"), Vec::new());
    let text = run(&parse(line).expect(line), dir.path(), &mut progress).expect("a run");
    for part in [
        "Suggested: --election-timeout-min-ms=",
        "writers 3, values of 4000 bytes",
        "in 1 failovers",
    ] {
        assert!(text.contains(part), "{text}");
    }
    assert!(String::from_utf8_lossy(&progress).contains("failure 1 of 1"));

    let read = |name| fs::read_to_string(dir.path().join(name)).expect(name);
    assert!(read("situation.svg").contains(">outage</text>"));
    let json: Value = serde_json::from_str(&read("situation.json")).expect("JSON");
    // A write takes at least two round trips and one fsync on any machine: 2 × 10 + 15 ms.
    assert!(json["write_ms"]["p50"].as_f64() >= Some(35.0), "{json}");
}

#[test]
fn boolean_options_reach_both_the_config_and_the_node_flags() {
    for (line, switches) in [
        ("--pre-vote true", (true, true)),
        ("--pre-vote false", (false, true)),
        ("--ordered-succession false", (true, false)),
    ] {
        let given = scenario(line).expect(line);
        let config = given.config(0);
        assert_eq!((config.pre_vote, config.ordered_succession), switches);
        assert_eq!(scenario(&given.flags().join(" ")), Ok(given));
    }
}

#[test]
fn a_run_without_a_leader_still_suggests_longer_timeouts() {
    let error = "no leader: raise the election timeouts, or lower the loss or the load";
    for (line, flag) in [("--sync-ms 2700", "min-ms=8100 "), ("", "min-ms=300 ")] {
        let scenario = scenario(line).expect(line);
        assert!(with_suggestion(error.into(), &scenario).contains(flag));
        assert_eq!(
            with_suggestion("no directory".into(), &scenario),
            "no directory"
        );
    }
}
