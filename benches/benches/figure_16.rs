//! Reproduces figure 16 of the Raft paper (time without a leader after a crash) by simulating
//! Biglock's protocol. Prints a table and writes an SVG plot.
//!
//! To choose the random seed, run `cargo bench --bench figure_16 -- --seed 7`.

use std::path::Path;

use biglock_benches::figure_16::{CRASHES, Figure, SEED};
use biglock_benches::measures;

fn main() {
    if !measures() {
        return;
    }
    let mut arguments = std::env::args().skip_while(|argument| argument != "--seed");
    let seed = match (arguments.next(), arguments.next().map(|seed| seed.parse())) {
        (None, _) => SEED,
        (Some(_), Some(Ok(seed))) => seed,
        _ => {
            eprintln!("--seed needs a number, such as 7");
            std::process::exit(2);
        }
    };
    println!(
        "\nTime without a leader after {CRASHES} simulated crashes for each row (150-151: a \
         tenth), seed {seed}\n"
    );
    let figure = Figure::simulate(seed);
    let plot = Path::new(env!("CARGO_TARGET_TMPDIR")).join("figure-16.svg");
    std::fs::write(&plot, figure.plot()).expect("a writable target directory");
    println!("{}\nPlot: {}", figure.table(), plot.display());
}
