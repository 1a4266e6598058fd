//! Scripted scenarios for the shipped client, transport and node, in the virtual time of
//! [`biglock_site`]. Most are tables, which run all combinations of a rule's inputs.

mod client;
mod leadership_transfer;
mod links;
mod testbed;

use std::fmt::Debug;
use std::time::Duration;

const MILLISECOND: Duration = ms(1);
const SECOND: Duration = ms(1000);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Fails with a list of the cells for which `judge` returns an error.
fn check_cells<Cell: Debug>(cells: &[Cell], judge: impl Fn(&Cell) -> Result<(), String>) {
    let describe = |cell| Some(format!("{cell:?}: {}", judge(cell).err()?));
    let wrong = Vec::from_iter(cells.iter().filter_map(describe));
    let (count, all, list) = (wrong.len(), cells.len(), wrong.join("\n"));
    assert!(wrong.is_empty(), "{list}\n{count} of {all} cells are wrong");
}
