//! Lists the commands of each batch in flight, so that one can be *given up* without the help of
//! the thread that sends it. That thread may be blocked on its socket for as long as a second.

use super::ClientLockState;
use super::calls::{Number, UserCall};

/// A batch of commands in flight.
pub(super) struct Flight {
    /// Identifies the batch.
    key: u64,
    /// The ID and the number of each command that is still awaited.
    awaited: Vec<(u64, Option<Number>)>,
    /// The IDs of the commands that have been given up.
    pub(super) given_up: Vec<u64>,
    /// The lowest sequence number of the batch, while the session counts it as awaited.
    pub(super) lowest: Option<u64>,
}

impl ClientLockState {
    /// Records the commands of the batch `key`.
    pub(super) fn begin_flight(&mut self, key: u64, commands: &[UserCall], lowest: Option<u64>) {
        self.flights.push(Flight {
            key,
            awaited: commands.iter().map(|it| (it.id, it.number)).collect(),
            given_up: Vec::new(),
            lowest,
        });
    }

    /// Removes the batch `key` from the list. Returns `None` if it is a batch of reads.
    pub(super) fn take_flight(&mut self, key: u64) -> Option<Flight> {
        let position = self.flights.iter().position(|it| it.key == key)?;
        Some(self.flights.swap_remove(position))
    }

    /// Gives up the command with this ID, if it is in flight. Call this before its caller is told.
    pub(crate) fn give_up_in_flight(&mut self, id: u64) {
        for flight in &mut self.flights {
            let Some(position) = flight.awaited.iter().position(|(it, _)| *it == id) else {
                continue;
            };
            flight.given_up.push(id);
            if let (_, Some(number)) = flight.awaited.swap_remove(position) {
                self.session.on_failure(number, self.next_id);
            }
            if let Some(lowest) = flight.lowest.take_if(|_| flight.awaited.is_empty()) {
                self.session.release(lowest);
            }
            return self.session.advance();
        }
    }
}
