//! Defines and names the workloads of the `store` benchmark, one for each row of its table.

use std::fmt;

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
    pub(super) clients: usize,
}

/// The workloads, as `(operation, value size, number of keys, client counts)`. Each client count
/// becomes one row of the table.
const LOADS: [(Operation, usize, usize, &[usize]); 6] = [
    (Operation::Put, 256, 10_000, &[1, 16, 256, 1000, 5000]),
    (Operation::Get, 256, 10_000, &[1, 256]),
    (Operation::Put, 4096, 10_000, &[64]),
    (Operation::Put, 100_000, 10_000, &[8, 200]),
    (Operation::Put, 1_000_000, 10_000, &[8]),
    (Operation::Get, 200_000, 20, &[8, 200, 1000]),
];

/// Returns the rows that match any filter, or all rows if there are no filters. A filter matches
/// whole leading components of a row's name: `put/256` selects `put/256/16`, but `put/2` does not.
pub(super) fn select(filters: &[String]) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (operation, bytes, keys, clients) in LOADS {
        rows.extend(clients.iter().map(|&clients| Row {
            operation,
            bytes,
            keys,
            clients,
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
            Operation::Put => "put",
            Operation::Get => "get",
        };
        write!(f, "{operation}/{}/{}", self.bytes, self.clients)
    }
}
