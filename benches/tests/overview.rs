//! The table of `cargo bench`, without a measurement.

use std::path::Path;

use biglock_benches::failover::benchmarks::OUTAGES;
use biglock_benches::failover::scenario::{Samples, Scenario, System};
use biglock_benches::report::overview::{
    Figures, Row, SECTIONS, Source, print, prints_table, reason,
};
use biglock_benches::support::results::{Commits, Elections, Pair};

/// The same results for every row.
struct Fixed {
    figures: Result<Figures, String>,
    etcd: Result<(), String>,
}

impl Source for Fixed {
    fn outages(&mut self, scenario: &Scenario) -> Result<Samples, String> {
        self.figures.clone()?;
        let outages = match scenario.system {
            System::Etcd(_) => self
                .etcd
                .clone()
                .map(|()| vec![100_000_000, 1_300_000_000])?,
            _ => vec![10_000_000, 20_000_000, 60_000_000],
        };
        Ok(Samples {
            outages,
            ..Samples::default()
        })
    }

    fn row(&mut self, _: &Row) -> Result<Figures, String> {
        self.figures.clone()
    }
}

const FIGURES: Figures = Figures {
    samples: 50_000,
    median: 3_000_000.0,
    p99: 900_000_000.0,
    floor: 2_000_000.0,
};

/// `etcd` is `None` if it is not installed.
fn table(figures: Result<Figures, String>, etcd: Option<Result<(), String>>) -> String {
    let (mut page, program) = (Vec::new(), etcd.as_ref().map(|_| Path::new("etcd")));
    let mut source = Fixed {
        figures,
        etcd: etcd.unwrap_or(Ok(())),
    };
    print(&mut page, Path::new("target/tmp"), program, &mut source).expect("a vector");
    let page = String::from_utf8(page).expect("text");
    assert_fits(&page);
    page
}

fn assert_fits(page: &str) {
    // cargo prints three more lines.
    assert!(page.lines().count() <= 37, "{page}");
    for line in page.lines() {
        assert!(line.chars().count() <= 100, "{line}");
    }
}

/// The words of the line that contains this text.
fn words(page: &str, text: &str) -> String {
    let line = page
        .lines()
        .find(|line| line.contains(text))
        .expect("a line");
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn the_outages_come_first_with_their_goals_and_etcd() {
    let page = table(Ok(FIGURES), Some(Ok(())));
    assert!(page.find("OUTAGES").expect("outages") < page.find("ELECTIONS").expect("elections"));
    assert_eq!(
        words(&page, "silent, 5"),
        "falls silent, 5 nodes 3 30.0 60.0 60.0 160, p99 180 700.0 1300.0"
    );
    assert_eq!(
        words(&page, "removed"),
        "is removed, 3 nodes 3 30.0 60.0 60.0 8 - -"
    );
}

#[test]
fn the_table_does_not_depend_on_etcd() {
    let broken = Some(Err("it has ended ".repeat(20)));
    for (etcd, note) in [
        (None, "install it"),
        (broken, "etcd was not measured: it has ended"),
    ] {
        let page = table(Ok(FIGURES), etcd);
        assert_eq!(
            words(&page, "killed"),
            "is killed, 3 nodes 3 30.0 60.0 60.0 25 - -"
        );
        assert!(page.contains(note), "{page}");
    }
}

#[test]
fn elections_and_commits_have_a_floor_and_its_ratio() {
    let page = table(Ok(FIGURES), None);
    let count: usize = SECTIONS.iter().map(|section| section.rows.len()).sum();
    assert_eq!(page.matches(" 2000.0    1.50\n").count(), count, "{page}");
}

#[test]
fn a_row_that_could_not_be_measured_shows_why() {
    let page = table(Err("no leader is elected ".repeat(20)), Some(Ok(())));
    let rows = SECTIONS.iter().flat_map(|section| section.rows).count() + OUTAGES.len();
    assert_eq!(
        page.matches("not measured: no leader is elected").count(),
        rows,
        "{page}"
    );
}

#[test]
fn the_reason_is_the_message_of_a_panic_or_the_last_line() {
    let panic = "Benchmarking 3 nodes\n\
        thread 'main' (7) panicked at benches/src/failover/rounds.rs:180:9:\n\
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
    assert_eq!((figures.samples, figures.median), (5, 40.0));
    assert_eq!((figures.p99, figures.floor), (1000.0, 8.0));

    // A sample may contain several commands.
    let commits = Commits {
        samples: vec![(1, 70), (2, 120), (1, 900)],
        floor: vec![30, 50, 40],
        ..Commits::default()
    };
    let figures = Figures::of_commits(&commits).expect("samples");
    assert_eq!((figures.median, figures.floor), (70.0, 40.0));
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
