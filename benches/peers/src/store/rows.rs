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
    /// Whether Biglock runs with a key file, and so authenticates every datagram.
    pub(super) is_authenticated: bool,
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

/// The workload that measures the cost of authentication. It writes large values, because each
/// fragment of a large message needs its own MAC.
const AUTHENTICATED: Row = Row {
    operation: Operation::Put,
    bytes: 100_000,
    keys: 10_000,
    clients: 8,
    is_authenticated: true,
};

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
            is_authenticated: false,
        }));
    }
    rows.push(AUTHENTICATED);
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
        // The filter `put/100000/8` names exactly one row. Do not let it also match that row's
        // authenticated variant, `put/100000/8/keys`.
        let rest = name.strip_prefix(filter).filter(|rest| *rest != "/keys");
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = match self.operation {
            Operation::Put => "put",
            Operation::Get => "get",
        };
        let keys = if self.is_authenticated { "/keys" } else { "" };
        write!(f, "{operation}/{}/{}{keys}", self.bytes, self.clients)
    }
}
