//! The tables of the database, and how they are read.
//!
//! | table | key | value |
//! |---|---|---|
//! | `hard_state` | none | the version, one byte, then [`State`] |
//! | `snapshot` | 0, then 1, 2, ... | the snapshot without its data, then the data in pieces |
//! | `log` | the index | the entry |
//!
//! The only record of the first table states what the others must contain, so a missing record is
//! always detected. All values are encoded by [`codec`], with numbers in network byte order. No
//! version writes these records any more, so they do not change.

#[cfg(test)]
pub(super) mod writer;

use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableError,
    TableHandle,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::snapshot;
use crate::codec;
use crate::raft::{Entry, HardState, Members, NodeId, Position, Stored};

/// The value is a slice, so that a record of another version can have any length.
const STATE: TableDefinition<'_, (), &[u8]> = TableDefinition::new("hard_state");
const SNAPSHOT: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("snapshot");
const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");

/// The version of all records.
const VERSION: u8 = 3;
/// The last version without the members with which a node started.
const NO_FOUNDERS: u8 = 2;
/// The version of early Biglock 0.1.0, which had no log. It has only the first table.
const TERM_AND_VOTE: u8 = 1;

/// The largest accepted size of a record, in bytes. With a damaged length, reading then returns an
/// error and does not exhaust the memory.
pub(super) const MOST: usize = 1 << 30;

/// Term and vote, the members with which the node started, and what the other tables must contain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    /// The node that owns the database.
    node: NodeId,
    pub(super) hard_state: HardState,
    /// The number of batches that were written.
    pub(super) writes: u64,
    /// The last entry in the snapshot, or all zero if there is none. The log begins after it.
    pub(super) snapshot: Position,
    /// The index of the last entry, or that of the snapshot's end if the log is empty.
    pub(super) last: u64,
    /// The members with which the node started, if it has started.
    founders: Option<Members>,
}

/// The reason why a database cannot be read.
#[derive(Debug, Error)]
pub(super) enum Problem {
    /// It is sound, and cannot be used by this node. The text includes the remedy.
    #[error("{0}")]
    NotOurs(String),
    #[error("{0}")]
    Damaged(String),
    #[error("{0}")]
    Unreadable(#[from] redb::Error),
}

impl Problem {
    pub(super) fn damaged(what: impl Into<String>) -> Problem {
        Problem::Damaged(what.into())
    }
}

impl From<redb::StorageError> for Problem {
    fn from(error: redb::StorageError) -> Problem {
        Problem::Unreadable(error.into())
    }
}

impl State {
    /// The state of a new node.
    pub(super) fn new(node: NodeId) -> State {
        State {
            node,
            hard_state: HardState::default(),
            writes: 0,
            snapshot: Position::default(),
            last: 0,
            founders: None,
        }
    }

    /// The index of the first entry, or of the next one if the log is empty.
    fn first(&self) -> u64 {
        self.snapshot.index + 1
    }

    fn decode(value: &[u8], id: NodeId) -> Result<State, Problem> {
        let state = match value {
            [VERSION, rest @ ..] => codec::decode(rest)
                .map_err(|why| Problem::damaged(format!("its first record: {why}")))?,
            [NO_FOUNDERS, rest @ ..] => no_founders(rest)?,
            [TERM_AND_VOTE, rest @ ..] => term_and_vote(rest)?,
            _ => {
                let version = value.first().copied().unwrap_or_default();
                return Err(Problem::NotOurs(format!(
                    "it is of format {version}, and this version of Biglock knows formats {TERM_AND_VOTE} to {VERSION}; use the version that wrote it"
                )));
            }
        };
        if state.node != id {
            return Err(Problem::NotOurs(format!(
                "it belongs to {}, and this is {id}; correct the id, or give this node a folder of its own",
                state.node
            )));
        }
        Ok(state)
    }
}

/// Reads the same fields without the last one.
fn no_founders(value: &[u8]) -> Result<State, Problem> {
    let (node, hard_state, writes, snapshot, last) =
        codec::decode(value).map_err(|why| Problem::damaged(format!("its first record: {why}")))?;
    Ok(State {
        node,
        hard_state,
        writes,
        snapshot,
        last,
        founders: None,
    })
}

/// Reads node, term, whether the node voted, and its vote or zero.
fn term_and_vote(value: &[u8]) -> Result<State, Problem> {
    let old: (NodeId, crate::raft::Term, bool, NodeId) =
        codec::decode(value).map_err(|why| Problem::damaged(format!("its one record: {why}")))?;
    let (node, term, voted, candidate) = old;
    let mut state = State::new(node);
    state.hard_state = HardState {
        term,
        voted_for: voted.then_some(candidate),
    };
    Ok(state)
}

/// Reads the first table.
pub(super) fn read_state(database: &Database, id: NodeId) -> Result<State, Problem> {
    let transaction = database.begin_read().map_err(redb::Error::from)?;
    let value = match open(&transaction, STATE)? {
        None => None,
        Some(table) => table.get(())?.map(|value| value.value().to_vec()),
    };
    let value = value.ok_or_else(|| {
        Problem::NotOurs(
            "it is a database, but none of Biglock's; give the node a folder of its own".into(),
        )
    })?;
    State::decode(&value, id)
}

/// Reads the other tables, and checks them against the first.
pub(super) fn read(database: &Database, state: &State) -> Result<Stored, Problem> {
    let transaction = database.begin_read().map_err(redb::Error::from)?;
    let snapshot = match open(&transaction, SNAPSHOT)? {
        None => None,
        Some(table) => snapshot::get(&table)?,
    };
    let found = snapshot.as_ref().map_or(Position::default(), |s| s.last);
    if found != state.snapshot {
        return Err(Problem::damaged(format!(
            "its snapshot should be up to entry {}, and is up to entry {}",
            state.snapshot.index, found.index
        )));
    }
    let entries = match open(&transaction, LOG)? {
        None => Vec::new(),
        Some(table) => read_log(&table, state)?,
    };
    let next = state.first() + entries.len() as u64;
    if next <= state.last {
        return Err(missing(next, state));
    }
    Ok(Stored::new(state.hard_state)
        .with_founders(state.founders.clone())
        .with_snapshot(snapshot)
        .with_entries(entries))
}

fn read_log(
    table: &impl ReadableTable<u64, &'static [u8]>,
    state: &State,
) -> Result<Vec<Entry>, Problem> {
    let mut entries = Vec::new();
    let mut term = state.snapshot.term;
    for (expected, record) in (state.first()..).zip(table.range::<u64>(..)?) {
        let (index, value) = record?;
        let index = index.value();
        if index > expected && expected <= state.last {
            return Err(missing(expected, state));
        }
        if index != expected || index > state.last {
            return Err(Problem::damaged(format!(
                "it has an entry {index}, and should have entries {} to {}",
                state.first(),
                state.last
            )));
        }
        let entry: Entry = codec::decode_within::<_, MOST>(value.value())
            .map_err(|why| Problem::damaged(format!("entry {index}: {why}")))?;
        if entry.term < term || entry.term > state.hard_state.term {
            return Err(Problem::damaged(format!(
                "entry {index} is of {}, which can't be: the one before is of {term}, and the node is in {}",
                entry.term, state.hard_state.term
            )));
        }
        term = entry.term;
        entries.push(entry);
    }
    Ok(entries)
}

fn missing(index: u64, state: &State) -> Problem {
    Problem::damaged(format!(
        "entry {index} is missing: it should have entries {} to {}",
        state.first(),
        state.last
    ))
}

/// Opens a table, if it exists. Redb creates a table at its first write.
fn open<K: redb::Key + 'static, V: redb::Value + 'static>(
    transaction: &ReadTransaction,
    table: TableDefinition<'_, K, V>,
) -> Result<Option<redb::ReadOnlyTable<K, V>>, Problem> {
    match transaction.open_table(table) {
        Ok(open) => Ok(Some(open)),
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        Err(TableError::Storage(error)) => Err(error.into()),
        Err(error) => Err(Problem::damaged(format!(
            "its table {}: {error}",
            table.name()
        ))),
    }
}
