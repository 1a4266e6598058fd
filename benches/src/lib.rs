//! Shared code of Biglock's benchmarks. `docs/benchmarks.md` defines what each one measures.
//!
//! In the folder of a topic, `benchmarks.rs` has the benchmarks of criterion.

pub mod commit;
pub mod election;
pub mod failover;
pub mod figure_16;
pub mod large_state;
pub mod report;
pub mod situation;
pub mod support;

/// Whether this run measures.
///
/// `cargo bench` does. `cargo test --benches` only checks that everything runs, and `--list` only
/// prints names.
pub fn measures() -> bool {
    let given = |flag: &str| std::env::args().any(|argument| argument == flag);
    given("--bench") && !given("--list") && !given("--test")
}
