//! Counts the work, such as instructions and system calls, that an election and a commit take in
//! each library. `README.md` describes the method.
//!
//! Each workload runs in a separate process for each counter, so that the tools do not disturb each
//! other.

mod counters;
mod job;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::thread::available_parallelism;

use biglock_benches::support::processes::end_children_on_signal;
use biglock_benches::support::table::{Table, number, ratio, shortened};
use biglock_benches::{exit_status, has_flag, sample_count};

use self::counters::{ABSENT, Counter, Profile};
use self::job::{Job, Library, Workload};

/// Each workload, and the number of its rounds.
const WORKLOADS: [(Workload, usize); 4] = [
    (Workload::Election { nodes: 3 }, 60),
    (Workload::Election { nodes: 5 }, 60),
    (Workload::Election { nodes: 7 }, 60),
    (Workload::Commit, 12),
];

/// The maximum number of functions or system calls in each table of `counts.txt`.
const MAX_DETAILS: usize = 40;

/// Prints the table of counts, and writes a breakdown by function and system call to `counts.txt`.
/// The benchmark re-executes itself for each measurement; in such a child process, this function
/// only runs the requested workload.
///
/// # Panics
/// If `scratch` can't be written.
pub fn main(scratch: &Path) -> ExitCode {
    if let Some(job) = Job::from_arguments() {
        job.run(scratch);
        return ExitCode::SUCCESS;
    }
    if has_flag("--list") {
        return ExitCode::SUCCESS;
    }
    end_children_on_signal();
    let table = Table::new("", 17)
        .text("", 7)
        .numbers(Counter::ALL.map(Counter::name), 16);
    let cores = available_parallelism().map_or(1, usize::from);
    println!("\nCOUNTS per operation, of all threads of all nodes; UDP, in memory; cores: {cores}");
    println!("{}", table.heading());
    let (mut details, mut notes, mut failed) = (String::new(), BTreeSet::new(), 0);
    for (workload, rounds) in WORKLOADS {
        let mut lines = ["raft-rs", "Biglock", "ratio"].map(|name| vec![name.to_string()]);
        for counter in Counter::ALL {
            let count = |library| {
                let job = Job {
                    library,
                    workload,
                    rounds: sample_count(rounds),
                };
                counter.count(&job, scratch)
            };
            let both = count(Library::RaftRs).and_then(|peer| Ok([peer, count(Library::Biglock)?]));
            let cells = match both {
                Ok([(peer, of_peer), (biglock, of_biglock)]) => {
                    if of_peer + of_biglock > 0 {
                        notes.insert(format!(
                            "Invalid rounds of {workload}, {}: raft-rs {of_peer}, Biglock \
                             {of_biglock}",
                            counter.name()
                        ));
                    }
                    let profiles = [peer, biglock];
                    details += &format!("{workload}: {}\n", counter.name());
                    details += &largest_differences(&profiles);
                    let [peer, biglock] = profiles.each_ref().map(Profile::total);
                    [number(peer, 1), number(biglock, 1), ratio(biglock / peer)]
                }
                Err(why) => {
                    failed += usize::from(!why.ends_with(ABSENT));
                    notes.insert(format!("Not counted: {}, because {why}", counter.name()));
                    ["-"; 3].map(String::from)
                }
            };
            for (line, cell) in lines.iter_mut().zip(cells) {
                line.push(cell);
            }
        }
        for (label, line) in [&workload.to_string(), "", ""].into_iter().zip(lines) {
            println!("{}", table.row(label, line));
        }
    }
    for note in notes {
        println!("{}", shortened(&note));
    }
    let path = scratch.join("counts.txt");
    fs::write(&path, details).expect("a writable target directory");
    println!("\nBy function and by system call: {}", path.display());
    exit_status(failed)
}

/// Formats a table of the functions, system calls or other events whose counts differ most between
/// the two libraries, in either direction.
fn largest_differences([peer, biglock]: &[Profile; 2]) -> String {
    let mut difference = biglock.clone();
    difference.add_scaled(peer, -1.0);
    let table = Table::new("", 0)
        .numbers(["raft-rs", "Biglock", "difference"], 10)
        .text("", 0);
    let mut text = table.heading() + "\n";
    for name in difference.largest_first().into_iter().take(MAX_DETAILS) {
        let counts = [peer, biglock, &difference].map(|profile| number(profile.get(name), 2));
        text += &table.row("", counts.into_iter().chain([format!(" {name}")]));
        text += "\n";
    }
    text + "\n"
}
