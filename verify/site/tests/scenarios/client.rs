//! The rules of the client.

mod admission;
mod backup_errors;
mod batches;
mod binding;
mod callers;
mod choice;
mod closing;
mod given_up;
mod lanes;
mod long_answers;
mod near_timeout;
mod one_node;
mod outages;
mod overload;
mod reaching;
mod stale_replies;
mod throughput;
mod timeouts;
mod windows;

use std::io::Read;
use std::time::Duration;

use biglock::{Change, NodeId};
use biglock_udp::ClientError;

use crate::testbed::Testbed;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The hosts of a cluster of three.
const ALL: &[u64] = &[1, 2, 3];

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Command,
    LongCommand,
    Read,
    LongRead,
    Members,
    Change,
    Transfer,
    /// Of node 2.
    Snapshot,
    Backup,
}

impl Call {
    const ALL: [Call; 9] = {
        use Call::*;
        [
            Command,
            LongCommand,
            Read,
            LongRead,
            Members,
            Change,
            Transfer,
            Snapshot,
            Backup,
        ]
    };

    /// A long command or question has `long` bytes.
    fn make(self, bed: &mut Testbed, long: usize) -> Result<(), ClientError> {
        let input = vec![7; if self.is_long() { long } else { 1 }];
        match self {
            Call::Command | Call::LongCommand => bed.ask(true, input).map(drop),
            Call::Read | Call::LongRead => bed.ask(false, input).map(drop),
            Call::Members => bed.block(|client| client.members()).map(drop),
            Call::Change => bed.block(|client| {
                let (id, address) = (NodeId(9), "127.0.0.9:9".into());
                client.change_members(Change::AddLearner { id, address })
            }),
            Call::Transfer => bed.block(|client| client.transfer_leadership(3)),
            Call::Snapshot => bed.block(|client| client.snapshot(2)).map(drop),
            Call::Backup => bed.block(|client| {
                let read = client.backup(Duration::ZERO)?.read_to_end(&mut Vec::new());
                read.map(drop).map_err(|why| why.downcast().unwrap())
            }),
        }
    }

    fn is_long(self) -> bool {
        matches!(self, Call::LongCommand | Call::LongRead)
    }

    fn is_command(self) -> bool {
        matches!(self, Call::Command | Call::LongCommand)
    }

    fn needs_leader(self) -> bool {
        self.is_command() || matches!(self, Call::Change | Call::Transfer)
    }
}
