//! Tests the tables of `cargo bench`, using fixed results instead of real measurements.

use std::path::Path;
use std::time::Duration;

use biglock_benches::commit::cluster::Pace;
use biglock_benches::failover::scenario::{Failure, Samples, Scenario, System};
use biglock_benches::report::latencies::{self, Figures};
use biglock_benches::report::overview::{Source, print};
use biglock_benches::report::rows::Row;
use biglock_benches::support::load::{Load, Ticks};
use biglock_benches::support::nodes::Store;
use biglock_benches::support::processes::reason;
use biglock_benches::support::results::{Commits, Latencies};
use biglock_benches::support::statistics::Turns;

use crate::assert_stored;

/// A fake `Source`, in which some rows fail or have an implausible lower bound.
struct Fixed;

impl Source for Fixed {
    fn outages(&mut self, scenario: &Scenario) -> Result<Samples, String> {
        let outages = match (&scenario.system, scenario.failure) {
            (System::Etcd(_), Failure::Terminated) => return Err("it has ended ".repeat(20)),
            (System::Etcd(_), _) => vec![100_000_000, 1_300_000_000],
            (_, Failure::Silent) => return Err("no leader is elected".into()),
            _ => vec![10_000_000, 20_000_000, 60_000_000],
        };
        Ok(Samples {
            outages,
            ..Samples::default()
        })
    }

    fn row(&mut self, row: &Row) -> Result<Figures, String> {
        let (messages, write, rejected) = match row.label().as_str() {
            "3 nodes, durable" => (5, 20, 0),
            "5 nodes, durable" => (5, 15, 4),
            "7 nodes, durable" => (5, 90, 0),
            "3 nodes, memory" | "7 nodes, memory, no pre-vote" => (6, 0, 0),
            "5 nodes, memory, no pre-vote" => return Figures::of(&Latencies::default(), 0),
            _ => (5, 0, 0),
        };
        let mut samples = Latencies::default();
        for micros in [50, 10, 40, 1000, 30].repeat(20) {
            samples.measured.push(1000 * micros);
            samples.add_floor(
                Duration::from_micros(messages),
                Duration::from_micros(write),
            );
        }
        Figures::of(&samples, rejected)
    }

    fn files(&self) -> String {
        "Plots:\n".into()
    }

    fn load(&self) -> Load {
        let (stolen, others) = (0.5, 0.0);
        Load { stolen, others }
    }
}

#[test]
#[cfg_attr(not(unix), ignore = "needs the signals of Unix")]
fn the_overview_matches_its_stored_output_and_counts_failed_rows() {
    let mut page = Vec::new();
    assert_eq!(print(&mut page, None, &mut Fixed).ok(), Some(2));
    page.clear();
    let failed = print(&mut page, Some(Path::new("etcd")), &mut Fixed);
    assert_eq!(failed.ok(), Some(3));
    let throughput = latencies::commits(&[Commits {
        store: Store::Memory,
        nodes: 3,
        pace: Pace::Batch(64),
        commands: 640,
        took: Duration::from_millis(2),
        latencies: Latencies::default(),
    }]);
    let page = String::from_utf8(page).expect("text") + &throughput;
    assert_stored("tests/instruments/overview.txt", &page);
}

#[test]
fn the_reason_is_the_message_of_a_panic_or_the_last_line() {
    let panic = "one\nthread 'main' (7) panicked at rounds.rs:180:9:\nno leader\nnote: run with\n";
    assert_eq!(reason(panic), Some("no leader"));
    assert_eq!(reason("one\nerror: two\n\n"), Some("error: two"));
}

#[test]
fn stolen_time_and_other_programs_make_a_machine_too_busy() {
    // `machine` holds the `/proc/stat` fields user, nice, system, idle, iowait, irq, softirq and
    // steal. `own` and `children` are the process's utime and cutime.
    let ticks = |machine: &str, (own, children): (u64, u64)| {
        let process = format!("7 (a) b) R 1 7 7 0 -1 0 5 5 0 0 {own} 33 {children} 44 20 0");
        Ticks::parse(&format!("cpu  {machine} 0 0\ncpu0 1"), &process).expect("ticks")
    };
    let begin = ticks("1000 0 0 1000 0 0 0 500", (0, 0));
    for (machine, process, sign) in [
        ("1400 0 90 1500 0 0 0 510", (100, 290), None),
        ("1400 0 50 1500 0 0 0 550", (100, 100), None),
        (
            "1300 0 100 1400 0 0 0 700",
            (100, 200),
            Some("33 % CPU steal time"),
        ),
        (
            "1500 300 100 1100 0 0 0 500",
            (100, 200),
            Some("other programs used 50 % of the CPU time"),
        ),
        // A run of only a few clock ticks is too short to justify a warning.
        ("1005 0 0 1000 0 0 0 505", (0, 0), None),
    ] {
        let note = Load::between(begin, ticks(machine, process)).note(&[]);
        assert_eq!(note.lines().nth(1).map(str::trim), sign, "{machine}");
    }
    assert!(Ticks::parse("", "").is_none(), "a system without /proc");
}

#[test]
fn the_ratios_disagree_if_a_slowdown_hits_the_two_series_unequally() {
    // An election normally takes 200 ns, and its lower bound 100 ns. The first `slow_elections`
    // elections and the first `slow_floors` lower bounds take three times as long.
    let turns = |count: u64, slow_elections: u64, slow_floors: u64| {
        let times = |time: u64, slow: u64| -> Vec<u64> {
            let time = |turn| if turn < slow { 3 * time } else { time };
            (0..count).map(time).collect()
        };
        Turns::of_times(&times(200, slow_elections), &times(100, slow_floors)).expect("turns")
    };
    assert!(!turns(100, 0, 0).disagree());
    assert!(!turns(100, 60, 60).disagree(), "both were slow");
    assert!(!turns(100, 20, 0).disagree(), "the medians have not moved");
    assert!(turns(100, 60, 40).disagree());
    assert!(turns(100, 40, 60).disagree());
    assert!(!turns(10, 6, 4).disagree(), "too few turns");
    let note = Load::default().note(&[turns(100, 0, 0), turns(100, 60, 40)]);
    assert!(
        note.ends_with("\n  ratios disagree in 1 of 2 rows\n"),
        "{note}"
    );
}
