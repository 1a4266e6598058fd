//! Tests the overview table of `cargo bench`, using fixed results instead of real measurements.

use std::path::Path;

use biglock_benches::failover::benchmarks::OUTAGES;
use biglock_benches::failover::scenario::{Samples, Scenario, System};
use biglock_benches::report::overview::{
    COMMITS, ELECTIONS, Figures, Row, Source, election_plot, existing_files, print, prints_table,
    reason,
};
use biglock_benches::report::summary;
use biglock_benches::support::load::{Load, Ticks};
use biglock_benches::support::results::{Commits, Elections, Pair, save};
use biglock_benches::support::statistics::Turns;

/// A fake `Source` that returns the same results for every row.
struct Fixed {
    figures: Result<Figures, String>,
    etcd: Result<(), String>,
    load: Load,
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

    fn files(&self) -> String {
        "Plots:\nOutput:\n".into()
    }

    fn load(&self) -> Load {
        self.load
    }
}

const FIGURES: Figures = Figures {
    turns: Turns {
        count: 50_000,
        measured: 3_000_000.0,
        reference: 2_000_000.0,
        median_ratio: 1.6,
    },
    p99: Some(900_000_000.0),
    rejected: 0,
    messages: 500_000.0,
};

const ROWS: usize = ELECTIONS.rows.len() + COMMITS.rows.len();

/// Renders the overview table with `figures` in every row. `etcd` is the outcome of the etcd
/// measurements, or `None` if etcd is not installed.
fn table(figures: Result<Figures, String>, etcd: Option<Result<(), String>>) -> String {
    table_under(Load::default(), figures, etcd)
}

fn table_under(
    load: Load,
    figures: Result<Figures, String>,
    etcd: Option<Result<(), String>>,
) -> String {
    let (mut page, program) = (Vec::new(), etcd.as_ref().map(|_| Path::new("etcd")));
    let mut source = Fixed {
        figures,
        etcd: etcd.unwrap_or(Ok(())),
        load,
    };
    print(&mut page, program, &mut source).expect("a vector");
    let page = String::from_utf8(page).expect("text");
    assert_fits(&page);
    page
}

fn assert_fits(page: &str) {
    // The output must fit into 40 lines, of which Cargo itself prints three.
    assert!(page.lines().count() <= 37, "{page}");
    for line in page.lines() {
        assert!(line.chars().count() <= 100, "{line}");
    }
}

/// Returns the first line of `page` that contains `text`, with its whitespace collapsed.
fn words(page: &str, text: &str) -> String {
    let line = page
        .lines()
        .find(|line| line.contains(text))
        .expect("a line");
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn the_table_lists_elections_then_outages_then_commits() {
    let page = table(Ok(FIGURES), Some(Ok(())));
    let parts = ["ELECTIONS", "7 nodes, durable", "OUTAGES", "COMMITS"];
    assert!(parts.map(|part| page.find(part).expect(part)).is_sorted());
    assert!(!page.to_lowercase().contains("goal"), "{page}");
}

#[test]
fn an_outage_row_shows_both_biglock_and_etcd() {
    let page = table(Ok(FIGURES), Some(Ok(())));
    assert_eq!(
        words(&page, "machine dies"),
        "machine dies, 3 nodes 3 30.0 - 60.0 2 700.0 1300.0"
    );
    assert_eq!(
        words(&page, "removed"),
        "node is removed, 3 nodes 3 30.0 - 60.0 0 - -"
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
            "process is killed, 3 nodes 3 30.0 - 60.0 0 - -"
        );
        assert!(page.contains(note), "{page}");
    }
}

#[test]
fn elections_and_commits_have_a_floor_and_its_ratio() {
    let page = table(Ok(FIGURES), None);
    let cells = " 500.0   1500.0     1.50     1.60\n";
    assert_eq!(page.matches(cells).count(), ROWS, "{page}");
}

/// A fake `Source` that returns the given figures for rows with the given label, and [`FIGURES`]
/// for all other rows.
struct Except(&'static str, Figures);

impl Source for Except {
    fn outages(&mut self, _: &Scenario) -> Result<Samples, String> {
        Ok(Samples::default())
    }

    fn row(&mut self, row: &Row) -> Result<Figures, String> {
        Ok(if row.label() == self.0 {
            self.1
        } else {
            FIGURES
        })
    }

    fn files(&self) -> String {
        String::new()
    }

    fn load(&self) -> Load {
        Load::default()
    }
}

/// Returns each table row that shows no ratio, paired with the next line, which gives the reason.
fn without_ratio(page: &str) -> Vec<(&str, &str)> {
    let rows = page.lines().zip(page.lines().skip(1));
    let rows: Vec<_> = rows.filter(|(_, next)| next.contains("no ratio")).collect();
    for (row, _) in &rows {
        assert!(row.replace(' ', "").ends_with("--"), "{page}");
    }
    rows
}

#[test]
fn an_implausible_floor_has_a_reason_in_place_of_its_ratio() {
    // `count` is the number of rows that should lose their ratio. It can be 2, because an election
    // row and a commit row can have the same label.
    for (label, messages, floor, count, why) in [
        ("3 nodes, durable", 5e5, 4e6, 2, "the median"),
        ("3 nodes, memory", 6e5, 2e6, 2, "more nodes"),
        ("7 nodes, memory, no pre-vote", 6e5, 2e6, 1, "rounds"),
        ("7 nodes, memory", 6e5, 2e6, 0, ""),
        ("3 nodes, memory, no pre-vote", 4e5, 2e6, 0, ""),
        // A lower bound that is higher only because of a slower disk write is still plausible.
        ("3 nodes, durable", 5e5, 2.5e6, 0, ""),
    ] {
        let (mut page, mut figures) = (Vec::new(), FIGURES);
        (figures.messages, figures.turns.reference) = (messages, floor);
        print(&mut page, None, &mut Except(label, figures)).expect("a vector");
        let page = String::from_utf8(page).expect("text");
        let rows = without_ratio(&page);
        assert_eq!(rows.len(), count, "{page}");
        for (row, reason) in rows {
            assert!(row.contains(label) && reason.contains(why), "{page}");
        }
    }
}

#[test]
fn the_summary_compares_the_floors_of_one_transport() {
    let rows = [("UDP", 3, 139), ("UDP", 5, 128), ("threads", 7, 1)].map(|(wire, nodes, floor)| {
        let end = Pair {
            measured: vec![200_000],
            floor: vec![floor * 1000],
        };
        Elections {
            wire: wire.into(),
            nodes,
            leader: end.clone(),
            majority: end,
            ..Elections::default()
        }
    });
    let dir = tempfile::tempdir().expect("a directory");
    save(dir.path(), "elections", &rows).expect("a file");
    let page = summary::of(dir.path());
    assert!(
        matches!(without_ratio(&page)[..], [(row, _)] if row.contains("139.0")),
        "{page}"
    );
}

#[test]
fn the_plot_has_a_line_for_each_measured_row_with_pre_vote() {
    let rows = [(3, true, 9), (5, false, 9), (7, true, 0)].map(|(nodes, pre_vote, samples)| {
        let mut row = Elections {
            store: Some("memory".into()),
            nodes,
            pre_vote,
            ..Elections::default()
        };
        row.majority.measured = vec![300_000; samples];
        row
    });
    let plot = election_plot(&rows);
    let is_drawn = |nodes| plot.contains(&format!(">{nodes} nodes, memory<"));
    assert_eq!([3, 5, 7].map(is_drawn), [true, false, false]);
    assert!(plot.contains(">0.2<") && plot.contains(">0.5<"), "{plot}");
}

#[test]
fn slow_commits_lower_the_rate() {
    // This JSON is in the format of earlier releases, which had no `messages` field.
    let saved = r#"{"wire": "UDP", "store": "memory", "nodes": 3, "in_flight": 1,
        "at_once": false, "samples": [[1, 1000], [1, 1000], [1, 28000]], "floor": [1, 1, 1]}"#;
    let commits: Commits = serde_json::from_str(saved).expect("a known format");
    assert_eq!(commits.per_second(), Some(100_000.0));
    assert_eq!(Commits::default().per_second(), None);
}

#[test]
fn a_row_that_could_not_be_measured_shows_why() {
    let page = table(Err("no leader is elected ".repeat(20)), Some(Ok(())));
    let rows = ROWS + OUTAGES.len();
    assert_eq!(
        page.matches("not measured: no leader is elected").count(),
        rows,
        "{page}"
    );
}

#[test]
#[cfg_attr(not(unix), ignore = "needs the signals of Unix")]
fn failed_rows_are_counted_and_an_absent_etcd_is_not() {
    let (broken, installed) = (|| "broken".to_string(), Some(Path::new("etcd")));
    for (figures, etcd, program, failed) in [
        (Ok(FIGURES), Ok(()), installed, 0),
        (Ok(FIGURES), Err(broken()), None, 0),
        (Ok(FIGURES), Err(broken()), installed, OUTAGES.len() - 1),
        (Err(broken()), Ok(()), None, ROWS + OUTAGES.len()),
    ] {
        let load = Load::default();
        let mut source = Fixed {
            figures,
            etcd,
            load,
        };
        assert_eq!(
            print(&mut Vec::new(), program, &mut source).ok(),
            Some(failed)
        );
    }
}

#[test]
fn repeated_elections_are_counted_below_their_row() {
    let (mut page, figures) = (
        Vec::new(),
        Figures {
            rejected: 4,
            ..FIGURES
        },
    );
    print(&mut page, None, &mut Except("7 nodes, durable", figures)).expect("a vector");
    let page = String::from_utf8(page).expect("text");
    let mut lines = page.lines().skip_while(|line| !line.contains("7 nodes"));
    assert!(
        lines.nth(1).expect("a line").ends_with("repeated: 4"),
        "{page}"
    );
    assert_eq!(page.matches("repeated").count(), 1);
}

#[test]
fn only_files_that_exist_are_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let (scratch, criterion) = (dir.path(), dir.path().join("elsewhere"));
    std::fs::create_dir_all(criterion.join("report")).expect("a directory");
    for (dir, name) in [
        (scratch, "overview.txt"),
        (scratch, "elections.svg"),
        (&criterion.join("report"), "index.html"),
    ] {
        assert!(!existing_files(scratch, Some(&criterion)).contains(name));
        std::fs::write(dir.join(name), "").expect("a file");
        assert!(existing_files(scratch, Some(&criterion)).contains(name));
    }
}

#[test]
fn the_manual_has_the_names_of_the_rows_in_criterion() {
    let page = include_str!("../../README.md");
    let rows = ELECTIONS.rows.iter().chain(COMMITS.rows);
    for row in rows.filter(|row| row.nodes == 3) {
        let cells = format!("| {} | `{}` |", row.label(), row.benchmark());
        assert!(page.contains(&cells), "{cells}");
    }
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
    let mut elections = Elections {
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
    assert_eq!((figures.turns.count, figures.turns.measured), (5, 40.0));
    assert_eq!((figures.p99, figures.turns.reference), (None, 8.0));
    let mut many = elections.clone();
    (many.majority.measured, many.rejected) = (many.majority.measured.repeat(20), 3);
    let figures = Figures::of_elections(&many).expect("samples");
    assert_eq!((figures.p99, figures.rejected), (Some(1000.0), 3));

    // With durable storage, an election's lower bound includes one disk write.
    elections.raw_write = vec![12; 5];
    let turns = Figures::of_elections(&elections).expect("samples").turns;
    assert_eq!((turns.reference, turns.ratio()), (20.0, 2.0));

    // A sample may contain several commands.
    let commits = Commits {
        samples: vec![(1, 70), (2, 120), (1, 900)],
        floor: vec![30, 50, 40],
        messages: vec![3, 5, 4],
        ..Commits::default()
    };
    let figures = Figures::of_commits(&commits).expect("samples");
    assert_eq!(
        (figures.turns.measured, figures.turns.reference),
        (70.0, 40.0)
    );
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

#[test]
fn the_table_notes_a_busy_machine_and_still_fits() {
    assert!(!table(Ok(FIGURES), None).contains("too busy"));
    let (mut figures, stolen, others) = (FIGURES, 1.0, 1.0);
    figures.turns.median_ratio = 3.0;
    let page = table_under(Load { stolen, others }, Ok(figures), None);
    assert!(page.contains("The machine was too busy"), "{page}");
    assert!(
        page.contains(&format!("in {ROWS} of {ROWS} rows")),
        "{page}"
    );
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
