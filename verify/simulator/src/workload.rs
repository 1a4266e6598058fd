//! Generates the commands that the clients of a [`ServiceTest`](super::ServiceTest) submit.

use std::rc::Rc;

use bytes::Bytes;
use fastrand::Rng;

use super::linearizable::HistoryOf;

/// A client of a [`ServiceTest`](super::ServiceTest), as passed to the workload function that
/// chooses the client's next command.
#[derive(Debug)]
#[non_exhaustive]
pub struct ServiceClient {
    /// The client's index, starting at 0.
    pub id: usize,
    /// A random number generator derived from the seed. Use no other source of randomness, or the
    /// run will not be reproducible.
    pub random: Rng,
    /// The client's earlier commands and their replies, oldest first.
    pub history: Vec<(Bytes, Bytes)>,
}

impl ServiceClient {
    pub(super) fn new(id: usize, random: Rng) -> ServiceClient {
        let history = Vec::new();
        ServiceClient {
            id,
            random,
            history,
        }
    }
}

/// Chooses the next command of a client.
pub(super) type NextCommand = Rc<dyn Fn(&mut ServiceClient) -> Bytes>;

/// The commands of one client.
pub(super) struct Workload {
    client: ServiceClient,
    next: NextCommand,
}

impl Workload {
    pub(super) fn new(id: usize, random: Rng, next: NextCommand) -> Workload {
        let client = ServiceClient::new(id, random);
        Workload { client, next }
    }

    pub(super) fn next_command(&mut self) -> Bytes {
        let command = (self.next)(&mut self.client);
        assert!(
            command.len() <= LONGEST_COMMAND,
            "the workload has a command of {} bytes: keep it within {LONGEST_COMMAND}",
            command.len()
        );
        command
    }

    pub(super) fn completed(&mut self, command: Bytes, reply: Bytes) {
        self.client.history.push((command, reply));
    }
}

/// The maximum length of a command, in bytes.
pub(super) const LONGEST_COMMAND: usize = 1 << 20;

/// A command that a client has sent.
#[derive(Debug)]
pub(super) struct ServiceCall {
    /// The session ID and sequence number, which identify the command in the log.
    pub(super) id_in_log: (u64, u64),
    pub(super) command: Bytes,
}

/// The commands of all clients with their replies.
pub(super) type ServiceHistory = HistoryOf<ServiceCall, Bytes>;
