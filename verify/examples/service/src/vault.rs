//! The replicated state machine, which holds a balance and counts the applied commands.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::{Applied, RestoreError, StateMachine};
use bytes::Bytes;

/// A command that changes the balance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Deposits this amount.
    Deposit(u64),
    /// Withdraws this amount if the balance is sufficient.
    Withdraw(u64),
    /// Overwrites the balance. Intended for corrections by an operator.
    Set(u64),
}

/// The state machine's reply to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// Whether the command succeeded. For example, a withdrawal fails if the balance is too low.
    pub done: bool,
    /// The balance after the command.
    pub balance: u64,
    /// How many commands have been applied, including this one. A newer receipt has a higher
    /// number.
    pub number: u64,
}

/// The replicated state machine. Clones share the state, so the application can keep a clone to
/// read from while the node applies commands.
#[derive(Clone, Debug, Default)]
pub struct Vault(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    balance: u64,
    number: u64,
}

impl Vault {
    /// The balance after the commands that this node has applied so far.
    pub fn balance(&self) -> u64 {
        self.state().balance
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A plain mutex is enough here, because it is held only briefly, and no thread uses a
        // `Monitor` while holding it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateMachine for Vault {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        let mut state = self.state();
        let after = match Command::decode(command) {
            Some(Command::Deposit(amount)) => state.balance.checked_add(amount),
            Some(Command::Withdraw(amount)) => state.balance.checked_sub(amount),
            Some(Command::Set(balance)) => Some(balance),
            None => None,
        };
        state.balance = after.unwrap_or(state.balance);
        state.number += 1;
        let receipt = Receipt {
            done: after.is_some(),
            balance: state.balance,
            number: state.number,
        };
        receipt.encode()
    }

    fn is_instant(&self) -> bool {
        true
    }

    fn snapshot(&mut self) -> Bytes {
        let State { balance, number } = *self.state();
        numbers(&[balance, number])
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let [balance, number] =
            read(snapshot).ok_or(RestoreError::new("no snapshot of a vault"))?;
        *self.state() = State { balance, number };
        Ok(())
    }
}

impl Command {
    /// Encodes the command for [`Node::propose`](biglock::Node::propose).
    pub fn encode(self) -> Bytes {
        match self {
            Command::Deposit(amount) => numbers(&[0, amount]),
            Command::Withdraw(amount) => numbers(&[1, amount]),
            Command::Set(balance) => numbers(&[2, balance]),
        }
    }

    /// Decodes a command from a log entry's bytes. Returns `None` if they are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Command> {
        match read(bytes)? {
            [0, amount] => Some(Command::Deposit(amount)),
            [1, amount] => Some(Command::Withdraw(amount)),
            [2, balance] => Some(Command::Set(balance)),
            _ => None,
        }
    }
}

impl Receipt {
    fn encode(self) -> Bytes {
        numbers(&[self.done.into(), self.balance, self.number])
    }

    /// Decodes the state machine's reply. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Receipt> {
        let [done, balance, number] = read(bytes)?;
        Some(Receipt {
            done: done == 1,
            balance,
            number,
        })
    }
}

fn numbers(all: &[u64]) -> Bytes {
    all.iter().flat_map(|number| number.to_be_bytes()).collect()
}

fn read<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (chunks, []) = bytes.as_chunks::<8>() else {
        return None;
    };
    let numbers: Vec<u64> = chunks
        .iter()
        .map(|&chunk| u64::from_be_bytes(chunk))
        .collect();
    numbers.try_into().ok()
}
