//! Runs several independent tests in parallel. Each test has its own process and Linux namespaces.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

/// Runs one copy of this program for each seed in parallel, passing on the command-line arguments.
/// Each copy writes its output to a file in `logs`.
pub fn run(seeds: impl Iterator<Item = u64>, logs: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(logs).with_context(|| format!("cannot create {}", logs.display()))?;
    let mut jobs = Vec::new();
    for seed in seeds {
        let path = logs.join(format!("seed-{seed}.txt"));
        let output = File::create(&path)?;
        println!("--seed {seed} writes to {}", path.display());
        let job = Command::new("setpriv")
            .args(["--pdeathsig", "TERM"])
            .arg(std::env::current_exe()?)
            .args(std::env::args_os().skip(1))
            .args(["--jobs=1".into(), format!("--seed={seed}")])
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn();
        let job = job.context("cannot start `setpriv` (package util-linux)")?;
        jobs.push((seed, path, job));
    }
    let mut failed = Vec::new();
    for (seed, path, mut job) in jobs {
        let is_success = job.wait()?.success();
        let output = fs::read_to_string(path)?;
        let mut lines = output.lines();
        let result = lines.clone().find(|line| line.starts_with("FAILED"));
        let result = result.or(lines.next_back()).unwrap_or_default();
        println!("--seed {seed}: {result}");
        failed.extend((!is_success).then_some(seed));
    }
    ensure!(failed.is_empty(), "the seeds {failed:?}");
    Ok(())
}
