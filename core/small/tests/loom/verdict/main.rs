//! The program behind `cargo verify-small`. It runs the tests of `list.rs` until one fails, and
//! prints one summary. Rust's own harness cannot do that: it knows no step after the last test.

#[cfg(biglock_loom)]
mod figure_2;
#[cfg(biglock_loom)]
mod list;
#[cfg(biglock_loom)]
mod options;
#[cfg(biglock_loom)]
mod run;
#[cfg(biglock_loom)]
mod search;
#[cfg(biglock_loom)]
mod summary;
#[cfg(biglock_loom)]
mod trace;

use std::process::ExitCode;

#[cfg(biglock_loom)]
fn main() -> ExitCode {
    use biglock_small_loom::lecture_result::LectureResult;
    use biglock_small_loom::source::Source;

    match options::Options::read() {
        Ok(options) if options.only_lists => {
            for test in options.tests {
                println!("{}: test", test.name);
            }
            ExitCode::SUCCESS
        }
        Ok(options) => {
            let lecture = LectureResult::take(env!("CARGO_TARGET_TMPDIR"));
            let lecture = lecture.filter(|_| options.has_election);
            if options.tests.is_empty() {
                return summary::print(lecture, None, &options);
            }
            // Read the source before any model starts: a thread of std can abort the process.
            match Source::of_node() {
                Ok(source) => {
                    let outcomes = run::until_failure(&options);
                    summary::print(lecture, Some((&source, &outcomes)), &options)
                }
                Err(why) => summary::print_no_verdict(lecture, &why),
            }
        }
        Err(why) => {
            eprintln!("error: {why}");
            ExitCode::from(2)
        }
    }
}

/// `cargo test` has nothing to run here. But the alias must not pass with no test at all.
#[cfg(not(biglock_loom))]
fn main() -> ExitCode {
    if std::env::args().any(|word| word == "--include-ignored") {
        eprintln!(
            "error: `--cfg biglock_loom` is missing. Run `cargo verify-small`, and unset \
             RUSTFLAGS, which replaces the alias's flags"
        );
        return ExitCode::FAILURE;
    }
    eprintln!("The loom tests of the small Raft have not run: they need `cargo verify-small`.");
    ExitCode::SUCCESS
}
