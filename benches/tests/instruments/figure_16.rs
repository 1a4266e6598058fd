//! Checks that `docs/figure-16.svg` and the table in `docs/figure-16.md` are up to date.
//!
//! The simulation has a fixed seed, so its result is the same on every machine, and this test fails
//! when the protocol changes it. To accept a change, run the test with `BIGLOCK_GOLDEN=1`, and
//! check the plot.

use std::fs;

use biglock_benches::figure_16::{Figure, SEED};

use crate::assert_stored;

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
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/figure-16.md");
    let page = fs::read_to_string(path).expect("the page exists");
    let page = with_table(&page, &shortened(&figure.table()));
    assert_stored("../docs/figure-16.md", &page);
    assert_stored("../docs/figure-16.svg", &figure.plot());
}
