//! Refuses to start a state machine that uses typed commands without a `command_check`.
//!
//! The compiler cannot enforce that method, because other state machines need not implement it. So
//! the node looks for evidence before it changes any data. If it finds none, the state machine
//! still stops the node at its first typed command or snapshot.

use crate::lock::catch_panic;
use crate::node::decoding::{Rules, Run, take_made_typed};
use crate::node::{StartError, StateMachine};
use crate::{Outside, SnapshotStore};

/// # Errors
/// If `machine` has no `command_check`, although it contains a `Typed`, or although typed commands
/// have run on this storage.
pub(super) fn refuse_unchecked(
    _: &Outside,
    machine: &mut impl StateMachine,
    store: Option<&dyn SnapshotStore>,
) -> Result<(), StartError> {
    let may_wrap_typed = take_made_typed();
    if machine.command_check().is_some() || !machine.has_code() {
        return Ok(());
    }
    let has_run_typed = store.is_some_and(|store| store.load_command_notes().is_some());
    if has_run_typed || (may_wrap_typed && snapshots_a_typed(machine)) {
        return Err(StartError::UncheckedCommands);
    }
    Ok(())
}

/// Whether a snapshot of the fresh `machine` reaches a `Typed`, which then reports itself.
fn snapshots_a_typed(machine: &mut impl StateMachine) -> bool {
    let run = Run {
        number: 0,
        rules: Rules::Unchecked,
        version: 1,
    };
    let (_, report) = run.call(|| catch_panic(|| machine.try_snapshot()));
    report.is_some()
}
