//! Performs a rolling upgrade: replaces each node's binary in turn while clients keep writing.

use std::time::Duration;

use super::plan::Kind;
use super::rounds::Run;

/// How long the clients work between two steps.
const STEP: Duration = Duration::from_secs(3);

/// The faults to inject while the cluster runs a mix of the old and new binaries.
const FAULTS: [Kind; 6] = [
    Kind::Kill,
    Kind::KillAll,
    Kind::Pause,
    Kind::Split,
    Kind::Transfer,
    Kind::Snapshot,
];

/// Upgrades the nodes, and then rolls them back if `roll_back` is set.
pub fn all_nodes(run: &mut Run, roll_back: bool) -> anyhow::Result<()> {
    run.recover()?;
    run.report(format_args!("all nodes run the older program"));
    run.wait(STEP)?;
    replace_program(run, "newer", 0)?;
    if roll_back {
        replace_program(run, "older", 100)?;
    }
    Ok(())
}

/// Restarts the nodes one at a time with the other program. After each node, waits for the cluster
/// to recover, and runs a round of faults, whose number is `first_round` plus the node ID.
fn replace_program(run: &mut Run, age: &str, first_round: u64) -> anyhow::Result<()> {
    std::mem::swap(&mut run.cluster.program, &mut run.next_program);
    for id in run.cluster.running().collect::<Vec<_>>() {
        run.next_round();
        run.cluster.stop(id)?;
        run.cluster.start(id)?;
        run.recover()?;
        run.report(format_args!("node {id} runs the {age} program"));
        run.wait(STEP)?;
        run.round(first_round + u64::from(id), &FAULTS)?;
    }
    Ok(())
}
