//! Prints the table that compares Biglock with etcd. Biglock comes first in every list of stores.

use std::time::Duration;

use biglock_benches::support::hosts::Hosts;
use biglock_benches::support::table::{Table, number, ratio};

use super::figures::Figures;
use super::rows::Row;
use super::turn::Store;
use super::{Result, program};
use crate::NODES;

fn table() -> Table {
    Table::new("load/bytes/callers", 24)
        .text("store", 8)
        .numbers(["per second", "median ms", "p99 ms"], 10)
        .numbers(["calls", "errors"], 7)
        .numbers(["new terms", "peak MB"], 10)
        .numbers(["ratio"], 6)
        .numbers(["p99 ratio"], 9)
}

/// Prints Linux's limit on the size of a socket's receive buffer, because that limit affects the
/// results with many clients.
pub(super) fn buffer_limit() {
    if let Ok(limit) = std::fs::read_to_string("/proc/sys/net/core/rmem_max") {
        println!("net.core.rmem_max: {} bytes", limit.trim());
    }
}

pub(super) fn shares(check: &Result<()>) {
    match check {
        Ok(()) => {
            println!("Each node has the same CPU share as all clients together.")
        }
        Err(why) => println!(
            "The nodes have no reserved CPU share, so a large number of clients can starve them: \
             {why}."
        ),
    }
}

pub(super) fn heading(
    stores: &[Store],
    network: &Hosts,
    turns: usize,
    time: Duration,
) -> Result<()> {
    for Store {
        program, clients, ..
    } in stores
    {
        // Print the absolute path. A relative path could mislead, because cargo runs a benchmark in
        // the package's directory, not in the user's working directory.
        let path = program.canonicalize().unwrap_or_else(|_| program.clone());
        println!("{} ({})", program::release(program)?, path.display());
        println!("    {clients}");
    }
    println!("The nodes communicate {}.", network.description());
    println!("The ratios are Biglock's throughput and p99, divided by those of the line's store.");
    println!("\nSTORE, {NODES} durable processes, linearizable reads; runs: {turns} of {time:?}");
    println!("{}", table().heading());
    Ok(())
}

pub(super) fn row(row: Row, stores: &[Store], figures: &[Figures]) {
    let millis = |nanos: Option<f64>| number(nanos.map(|nanos| nanos / 1e6), 2);
    let biglock = &figures[0];
    // The label appears only on the first store's line; `mem::take` then empties it.
    let mut label = row.to_string();
    for (nth, (store, figures)) in stores.iter().zip(figures).enumerate() {
        let cells = [
            store.name.into(),
            number(figures.rate, 0),
            millis(figures.median),
            millis(figures.p99),
            figures.calls.to_string(),
            figures.errors.to_string(),
            figures.new_terms.to_string(),
            number(figures.memory.map(|bytes| bytes as f64 / 1e6), 0),
        ];
        let ratios = (nth > 0).then(|| biglock.ratios_to(figures).map(ratio));
        let cells = cells.into_iter().chain(ratios.into_iter().flatten());
        println!("{}", table().row(&std::mem::take(&mut label), cells));
        if let Some(why) = &figures.one_error {
            println!("    one of the errors: {why}");
        }
    }
}
