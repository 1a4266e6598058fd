//! Checks that `docs/figure-16.svg` and the table in `docs/figure-16.md` are up to date.
//!
//! The simulation has a fixed seed, so its result is the same on every machine, and this test fails
//! when the protocol changes it. To accept a change, run the test with the variable [`UPDATE`] set,
//! and check the plot.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use biglock_benches::figure_16::outage::{Conditions, crash};
use biglock_benches::figure_16::{Figure, SEED};
use fastrand::Rng;

/// If this environment variable is set, the test writes the files instead of comparing them.
const UPDATE: &str = "BIGLOCK_GOLDEN";

fn manual(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../docs")
        .join(name)
}

/// Returns the Markdown `page` with its table replaced by `table`.
fn with_table(page: &str, table: &str) -> String {
    let is_row = |line: &&str| line.starts_with("| ");
    let before = page.lines().take_while(|line| !is_row(line));
    let after = page
        .lines()
        .skip_while(|line| !is_row(line))
        .skip_while(is_row);
    let lines = before.chain(table.lines()).chain(after);
    lines.map(|line| format!("{line}\n")).collect()
}

/// Removes the rows and columns that the benchmark prints but the manual omits.
fn shortened(table: &str) -> String {
    let heading = table.lines().next().expect("a heading");
    let shorten = |row: &str| {
        let cells = row.split('|').zip(heading.split('|'));
        let kept = cells.filter(|(_, name)| !["mean", "p90", "max"].contains(&name.trim()));
        Vec::from_iter(kept.map(|(cell, _)| cell)).join("|") + "\n"
    };
    let defaults = table
        .lines()
        .skip_while(|row| !row.starts_with("| 150-300"));
    (table.lines().take(2).chain(defaults.take(4)))
        .map(shorten)
        .collect()
}

#[test]
fn the_manual_shows_what_the_protocol_does() {
    let figure = Figure::simulate(SEED);
    let page = fs::read_to_string(manual("figure-16.md")).expect("the page exists");
    let new = [
        (
            "figure-16.md",
            with_table(&page, &shortened(&figure.table())),
        ),
        ("figure-16.svg", figure.plot()),
    ];
    for (name, new) in new {
        if std::env::var_os(UPDATE).is_some() {
            fs::write(manual(name), new).expect("the file can be written");
            continue;
        }
        let kept = fs::read_to_string(manual(name)).unwrap_or_default();
        assert!(
            kept.lines().eq(new.lines()),
            "docs/{name} differs from the protocol. If that is right, run: {UPDATE}=1 cargo test \
             -p biglock-benches figure_16"
        );
    }
}

fn conditions() -> Conditions {
    Conditions {
        min: Duration::from_millis(100),
        max: Duration::from_millis(200),
        pre_vote: false,
        early_requests: false,
        ordered_succession: false,
        message: Duration::from_millis(1),
        own_write: Duration::from_millis(2),
        write: Duration::from_millis(11),
    }
}

#[test]
fn an_outage_lasts_at_least_the_rest_of_a_timeout_and_a_broadcast() {
    let mut random = Rng::with_seed(1);
    for _ in 0..100 {
        let outage = crash(conditions(), Duration::from_secs(60), &mut random);
        let lasted = outage.expect("a leader is elected").lasted;
        // The leader crashes at most 50 ms after its heartbeat, so at least 50 ms of the election
        // timeout remain. Then come the candidate's disk write (2 ms), its request (1), the voters'
        // disk write (11), their reply (1), and the new leader's first message (1).
        assert!(
            lasted >= Duration::from_millis(50 + 2 + 1 + 11 + 1 + 1),
            "{lasted:?}"
        );
    }
}

#[test]
fn succession_in_order_splits_no_vote_whichever_logs_are_behind() {
    let ordered = Conditions {
        pre_vote: true,
        ordered_succession: true,
        early_requests: true,
        ..conditions()
    };
    let mut random = Rng::with_seed(1);
    for _ in 0..100 {
        let outage = crash(ordered, Duration::from_secs(60), &mut random).expect("a leader");
        assert_eq!(outage.split_votes, 0);
        // The first follower campaigns after 100 ms. The election must finish before the second
        // follower's turn, which is 25 ms later.
        assert!(
            outage.lasted < Duration::from_millis(100 + 25),
            "{outage:?}"
        );
    }
}

#[test]
fn without_randomness_every_vote_is_split() {
    let mut same = conditions();
    same.max = same.min;
    let outage = crash(same, Duration::from_secs(10), &mut Rng::with_seed(1));
    assert_eq!(outage, None);
}
