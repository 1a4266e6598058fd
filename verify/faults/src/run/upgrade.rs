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

/// Upgrades the nodes one at a time. After each node, waits for the cluster to recover, and runs a
/// round of faults.
pub fn all_nodes(run: &mut Run) -> anyhow::Result<()> {
    run.recover()?;
    run.report(format_args!("all nodes run the older program"));
    run.wait(STEP)?;
    run.cluster.program = run.next_program.clone();
    for id in run.cluster.running().collect::<Vec<_>>() {
        run.next_round();
        run.cluster.stop(id)?;
        run.cluster.start(id)?;
        run.recover()?;
        run.report(format_args!("node {id} runs the newer program"));
        run.wait(STEP)?;
        run.round(id.into(), &FAULTS)?;
    }
    Ok(())
}
