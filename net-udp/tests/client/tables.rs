//! Tables of the client's rules. Each runs the shipped client in virtual time, in all combinations
//! of a rule's inputs. The nodes are scripted; `cargo verify real-client` has the shipped ones.

mod admission;
mod backup_errors;
mod batches;
mod baton;
mod binding;
mod choice;
mod closing;
mod faults;
mod given_up;
mod lanes;
mod long_answers;
mod near_timeout;
mod network;
mod node;
mod one_node;
mod outages;
mod sender;
mod stale_replies;
mod store;
mod throughput;
mod timeouts;
mod windows;
mod world;

use std::fmt::Debug;
use std::io::Read;
use std::time::Duration;

use biglock::{Change, NodeId};
use biglock_udp::{Client, ClientError};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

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
    fn make(self, client: &Client, long: usize) -> Result<(), ClientError> {
        let input = vec![7; if self.is_long() { long } else { 1 }];
        match self {
            Call::Command | Call::LongCommand => client.call(input).map(drop),
            Call::Read | Call::LongRead => client.read(input).map(drop),
            Call::Members => client.members().map(drop),
            Call::Change => client.change_members(Change::Demote(NodeId(1))),
            Call::Transfer => client.transfer_leadership(3),
            Call::Snapshot => client.snapshot(2).map(drop),
            Call::Backup => {
                let read = client.backup(Duration::ZERO)?.read_to_end(&mut Vec::new());
                read.map(drop).map_err(|why| why.downcast().unwrap())
            }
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

/// Fails with a list of the cells for which `judge` returns an error.
fn check_cells<Cell: Debug>(cells: &[Cell], judge: impl Fn(&Cell) -> Result<(), String>) {
    let describe = |cell| Some(format!("{cell:?}: {}", judge(cell).err()?));
    let wrong = Vec::from_iter(cells.iter().filter_map(describe));
    let (count, all, list) = (wrong.len(), cells.len(), wrong.join("\n"));
    assert!(wrong.is_empty(), "{list}\n{count} of {all} cells are wrong");
}
