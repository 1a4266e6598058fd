//! The table of `cargo bench`, without a measurement.

use std::path::Path;

use biglock_benches::report::overview::{Figures, SECTIONS, print, prints_table, reason};
use biglock_benches::support::results::{Commits, Elections, Failovers, Pair, save};
use tempfile::TempDir;

const LONGEST: Figures = Figures {
    samples: 50_000,
    typical: 123_456_789.0,
    p99: 1_234_567_890.0,
    floor: 98_765_432.0,
};

fn table(scratch: &Path, result: Result<Figures, String>) -> String {
    let mut page = Vec::new();
    print(&mut page, scratch, |_| result.clone()).expect("a vector");
    String::from_utf8(page).expect("text")
}

fn assert_fits(page: &str) {
    // cargo prints three more lines.
    assert!(page.lines().count() <= 37, "{page}");
    for line in page.lines().filter(|line| !line.contains('/')) {
        assert!(line.chars().count() <= 100, "{line}");
    }
}

#[test]
fn the_table_fits_on_a_screen() {
    let scratch = TempDir::new().expect("a folder");
    let killed = Failovers {
        nodes: 5,
        min: 150_000_000,
        max: 300_000_000,
        heartbeat: 30_000_000,
        took: vec![36_000_000; 30],
        ..Failovers::default()
    };
    save(scratch.path(), "killed_leader", &vec![killed; 3]).expect("a file");
    let page = table(scratch.path(), Ok(LONGEST));
    assert_eq!(page.matches("5 nodes, kill -9").count(), 3);
    let floor_and_ratio = " 30.0    1.20 ";
    assert_eq!(page.matches(floor_and_ratio).count(), 3, "{page}");
    assert_fits(&page);
}

#[test]
fn every_row_has_a_floor_and_its_ratio() {
    let scratch = TempDir::new().expect("a folder");
    let figures = Figures {
        samples: 7,
        typical: 3_000_000.0,
        p99: 9_000_000.0,
        floor: 2_000_000.0,
    };
    let page = table(scratch.path(), Ok(figures));
    let rows = page.lines().filter(|line| line.ends_with("  1.50"));
    let has_floor = |line: &&str| line.contains(" 2000.0 ") || line.contains(" 2.0 ");
    let count: usize = SECTIONS.iter().map(|section| section.rows.len()).sum();
    assert_eq!(rows.filter(has_floor).count(), count, "{page}");
}

#[test]
fn a_row_that_could_not_be_measured_says_why() {
    let scratch = TempDir::new().expect("a folder");
    let why = "no leader is elected ".repeat(20);
    let page = table(scratch.path(), Err(why));
    let says_why = |line: &&str| line.contains("not measured: no leader is elected");
    let rows = SECTIONS.iter().flat_map(|section| section.rows);
    assert_eq!(
        page.lines().filter(says_why).count(),
        rows.count(),
        "{page}"
    );
    assert_fits(&page);
}

#[test]
fn the_reason_is_the_message_of_a_panic_or_the_last_line() {
    let panic = "Benchmarking 3 nodes\n\
        thread 'main' (7) panicked at benches/src/failover/silent.rs:180:9:\n\
        no leader is elected\n\
        note: run with `RUST_BACKTRACE=1`\n";
    assert_eq!(reason(panic), Some("no leader is elected"));
    assert_eq!(
        reason("one\nerror: no such option\n\n"),
        Some("error: no such option")
    );
    assert_eq!(reason(""), None);
}

#[test]
fn the_figures_of_a_row_are_medians_of_its_samples() {
    let elections = Elections {
        leader: Pair {
            measured: vec![1; 5],
            floor: vec![1; 5],
        },
        majority: Pair {
            measured: vec![50, 10, 40, 1000, 30],
            floor: vec![9, 7, 8, 900, 6],
        },
        ..Elections::default()
    };
    let figures = Figures::of_elections(&elections).expect("samples");
    assert_eq!((figures.samples, figures.typical), (5, 40.0));
    assert_eq!((figures.p99, figures.floor), (1000.0, 8.0));

    // A sample may contain several commands.
    let commits = Commits {
        samples: vec![(1, 70), (2, 120), (1, 900)],
        floor: vec![30, 50, 40],
        ..Commits::default()
    };
    let figures = Figures::of_commits(&commits).expect("samples");
    assert_eq!((figures.typical, figures.floor), (70.0, 40.0));

    // The ideal mean: 150 + 150 / 5 - 15 / 2 + 1 ms. Five nodes have four survivors.
    let failovers = Failovers {
        nodes: 5,
        min: 150_000_000,
        max: 300_000_000,
        heartbeat: 15_000_000,
        took: vec![100_000_000, 100_000_000, 400_000_000],
        round: 1_000_000,
        ..Failovers::default()
    };
    let figures = Figures::of_failovers(&failovers).expect("samples");
    assert_eq!(
        (figures.typical, figures.floor),
        (200_000_000.0, 173_500_000.0)
    );
    assert_eq!(Figures::of_failovers(&Failovers::default()), None);
}

#[test]
fn a_filter_or_another_argument_runs_the_benchmarks_of_criterion() {
    let table = |arguments: &[&str]| {
        let arguments: Vec<String> = arguments.iter().map(|&one| one.into()).collect();
        prints_table(&arguments)
    };
    assert!(table(&["--bench"]) && table(&["--quick", "--bench"]));
    assert!(!table(&["3 nodes/UDP", "--bench"]));
    assert!(!table(&["--save-baseline", "main", "--bench"]));
    assert!(!table(&["--list", "--bench"]));
    assert!(!table(&[]), "a test run measures nothing");
}
