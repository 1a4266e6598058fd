//! The replicated state: a balance and the number of commands.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use biglock::{Applied, RestoreError, StateMachine};
use bytes::Bytes;

/// The commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Deposits this amount.
    Deposit(u64),
    /// Withdraws this amount if the balance is sufficient.
    Withdraw(u64),
    /// Corrects the balance, for operators.
    Set(u64),
}

/// The reply of the vault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// Whether the command changed the balance.
    pub done: bool,
    /// The balance afterwards.
    pub balance: u64,
    /// The number of commands up to this one. It gives receipts an order.
    pub number: u64,
}

/// The state machine. Clones share the state: the node applies commands to one, and readers use
/// another.
#[derive(Clone, Debug, Default)]
pub struct Vault(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    balance: u64,
    number: u64,
}

impl Vault {
    /// The balance that this node has applied.
    pub fn balance(&self) -> u64 {
        self.state().balance
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // The lock is held only briefly, and never while a monitor is used.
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

    /// Decodes a command of the log.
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

    /// Decodes a reply of the vault.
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
