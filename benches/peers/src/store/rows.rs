//! Defines and names the workloads of the `store` benchmark, one for each row of its table.

use std::fmt;

use self::Operation::{Get, Put};
use self::Sharing::{Separate, Shared};
use super::Result;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Put,
    Get,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) operation: Operation,
    /// The length of each value.
    pub(super) bytes: usize,
    pub(super) keys: usize,
    /// The number of concurrent callers, each of which makes one call at a time.
    pub(super) callers: usize,
    pub(super) sharing: Sharing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    /// The callers share clients, like the tasks of one process.
    Shared,
    /// Each caller has its own client, like a separate process.
    Separate,
}

/// The workloads, as `(sharing, operation, value size, number of keys, caller counts)`. Each caller
/// count becomes one row of the table.
const LOADS: [(Sharing, Operation, usize, usize, &[usize]); 9] = [
    (Shared, Put, 256, 10_000, &[1, 16, 256, 1000, 5000]),
    (Shared, Get, 256, 10_000, &[1, 256]),
    (Shared, Put, 4096, 10_000, &[64]),
    (Shared, Put, 100_000, 10_000, &[8, 200]),
    (Shared, Put, 1_000_000, 10_000, &[8]),
    (Shared, Get, 200_000, 20, &[8, 200, 1000]),
    (Separate, Put, 256, 10_000, &[256, 5000]),
    (Separate, Put, 100_000, 10_000, &[200]),
    (Separate, Get, 200_000, 20, &[1000]),
];

/// Returns the rows that match any filter, or all rows if there are no filters. A filter matches
/// whole leading components of a row's name: `put/256` selects `put/256/16`, but `put/2` does not.
pub(super) fn select(filters: &[String]) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (sharing, operation, bytes, keys, callers) in LOADS {
        rows.extend(callers.iter().map(|&callers| Row {
            operation,
            bytes,
            keys,
            callers,
            sharing,
        }));
    }
    for filter in filters {
        if !rows.iter().any(|row| row.matches(filter)) {
            return Err(format!("{filter:?} selects no row: `--list` prints their names").into());
        }
    }
    rows.retain(|row| filters.is_empty() || filters.iter().any(|filter| row.matches(filter)));
    Ok(rows)
}

impl Row {
    fn matches(self, filter: &str) -> bool {
        let (name, filter) = (self.to_string(), filter.trim_end_matches('/'));
        let rest = name.strip_prefix(filter);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = match self.operation {
            Put => "put",
            Get => "get",
        };
        if self.sharing == Separate {
            write!(f, "separate/")?;
        }
        write!(f, "{operation}/{}/{}", self.bytes, self.callers)
    }
}
