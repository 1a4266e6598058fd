//! Which error a backup reports if it fails on every node.

use std::time::Duration;

use biglock::{ReadError, Stopped, StorageError, codec};
use biglock_udp::codec::{AnyAsk, Outcome};
use biglock_udp::{ClientError, LastResponse};

use super::{ALL, TIMEOUT};
use crate::testbed::service::BackupReply;
use crate::testbed::{State, Testbed, listing};
use crate::{check_cells, ms};

/// How a node reacts to the request for a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    Sends,
    StaysBusy,
    /// Its read barrier fails, as it does once the majority has stopped.
    TimesOut,
    /// Its snapshot fails, and it reports that it has stopped.
    ReportsStop,
    /// Its snapshot fails, and its process exits before it can report that.
    Exits,
}

const CAUSE: &str = "the directory is not writable";

/// Takes a backup. The reactions are in the order in which the client asks: nodes 2 and 3, and
/// then the leader, node 1.
fn take_backup(reactions: [Reaction; 3], max_wait_ms: u64) -> Result<(), ClientError> {
    let mut bed = Testbed::of(ALL, 1, listing(ALL, TIMEOUT));
    let ended = |why| Outcome::Value(codec::encode(&BackupReply::Ended(why)).into());
    for (turn, (host, reaction)) in (0..).zip([2, 3, 1].into_iter().zip(reactions)) {
        let outcome = match reaction {
            Reaction::Sends => continue,
            Reaction::StaysBusy | Reaction::Exits => Outcome::Busy,
            Reaction::TimesOut => ended(ReadError::NoLeader.to_string()),
            Reaction::ReportsStop => ended(Stopped::Storage(StorageError::new(CAUSE)).to_string()),
        };
        bed.node(host).script = Some(Box::new(move |ask| {
            matches!(ask, AnyAsk::Backup { .. }).then(|| (Duration::ZERO, outcome.clone()))
        }));
        if reaction == Reaction::Exits {
            // The client needs about three seconds to give up on the previous node.
            bed.after(ms(100 + 4000 * turn), move |bed| {
                bed.set_state(&[host], State::Killed)
            });
        }
    }
    bed.block(move |client| client.backup(ms(max_wait_ms)).map(drop))
}

#[test]
fn a_stopped_node_is_reported_instead_of_the_timeouts_that_follow() {
    use Reaction::*;
    let rows = [
        ([ReportsStop, ReportsStop, TimesOut], CAUSE),
        ([ReportsStop, TimesOut, TimesOut], CAUSE),
        ([TimesOut, ReportsStop, TimesOut], CAUSE),
        ([TimesOut, TimesOut, ReportsStop], CAUSE),
        ([ReportsStop, Exits, TimesOut], CAUSE),
        ([Exits, ReportsStop, TimesOut], CAUSE),
        ([Exits, Exits, TimesOut], "node 2 cannot send"),
        ([TimesOut, Exits, TimesOut], "node 3 cannot send"),
        ([TimesOut, TimesOut, TimesOut], "the read timed out"),
    ];
    let cells = [0, 60_000].map(|max_wait_ms| rows.map(|row| (row, max_wait_ms)));
    check_cells(
        cells.as_flattened(),
        |&((reactions, words), max_wait_ms)| match take_backup(reactions, max_wait_ms).unwrap_err()
        {
            error @ ClientError::Backup { .. } if error.to_string().contains(words) => Ok(()),
            error => Err(error.to_string()),
        },
    );
}

#[test]
fn one_failed_node_hides_neither_a_backup_nor_a_busy_node() {
    use Reaction::*;
    check_cells(&[TimesOut, ReportsStop, Exits], |&first| {
        take_backup([first, Sends, Sends], 0).map_err(|why| why.to_string())?;
        match take_backup([first, StaysBusy, Sends], 20_000).unwrap_err() {
            ClientError::TimedOut {
                heard: LastResponse::Busy(_),
                ..
            } => Ok(()),
            error => Err(error.to_string()),
        }
    });
}
