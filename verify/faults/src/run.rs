//! The implementation of the fault-injection test, which runs only on Linux.
//!
//! | file | content |
//! |---|---|
//! | `arguments.rs` | the command line |
//! | `sandbox.rs` | starts this program again in namespaces of its own |
//! | `host.rs` | one virtual host: a network namespace with a veth pair |
//! | `jobs.rs` | runs several tests at once |
//! | `wire.rs`, `links.rs` | carries the datagrams between the hosts, or loses and delays them |
//! | `disk.rs` | the file system of one node, which can be full, slow, stuck or lose power |
//! | `damage.rs` | flips bits in the files of a running node |
//! | `plan.rs` | the faults of each round, derived from the seed |
//! | `cluster.rs` | the processes of the nodes |
//! | `members.rs` | replaces a member while other faults happen |
//! | `clients.rs` | the load, and the history of what the clients saw |
//! | `rounds.rs` | carries out the plan |
//! | `progress.rs` | checks that clients are served while a minority is faulty |
//! | `recovery.rs` | waits for the cluster to recover |
//! | `upgrade.rs` | performs a rolling upgrade of the nodes |

mod arguments;
mod clients;
mod cluster;
mod damage;
mod disk;
mod host;
mod jobs;
mod links;
mod members;
mod plan;
mod progress;
mod recovery;
mod rounds;
mod sandbox;
mod upgrade;
mod wire;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::Parser;

use arguments::Args;
use rounds::{Interrupted, Run};

/// Parses the arguments and runs the test.
pub fn main() -> ExitCode {
    let args = Args::parse();
    // Keep the random seed short, so that it is easy to retype.
    let seed = args.seed.unwrap_or_else(|| fastrand::u64(..1_000_000));
    let seeds = (0..args.jobs).map(|job| seed.wrapping_add(job.into()));
    let result = if args.inside {
        test(&args, seed)
    } else if args.jobs > 1 {
        jobs::run(seeds, &args.logs)
    } else {
        sandbox::enter()
    };
    match result.map_err(|error| (error.is::<Interrupted>(), error)) {
        Ok(()) => ExitCode::SUCCESS,
        Err((true, _)) => ExitCode::from(130),
        Err((false, error)) => {
            eprintln!("FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn test(args: &Args, seed: u64) -> anyhow::Result<()> {
    let program = match &args.program {
        Some(program) => program.clone(),
        None => std::env::current_exe()?.with_file_name("biglock"),
    };
    let mut run = Run::new(
        args,
        seed,
        program.canonicalize().with_context(|| {
            let program = program.display();
            format!("{program} is missing: run `cargo build -p biglock-udp --bin biglock`")
        })?,
    )?;
    let result = match &args.upgrade_from {
        Some(_) => upgrade::all_nodes(&mut run, args.roll_back),
        None => run.rounds(Duration::from_secs_f64(args.minutes * 60.0)),
    };
    let result = result.and_then(|()| run.final_checks());
    run.end(result)
}
