//! A replicated bank account. This example shows how to build a small service around a [`Node`],
//! and how to check every interleaving of the service's threads.
//!
//! Clients call the account from their own threads. The replicated state machine, [`Vault`], holds
//! the authoritative balance. This process caches the latest balance that it has seen in a
//! [`Monitor`], so reading the balance needs no message, and a client can sleep until there is
//! enough money.
//!
//! `tests/interleave.rs` has the model checks, and [`broken`] has typical bugs that they find.
//! `tests/simulated.rs` runs the vault in a simulated cluster.

pub mod broken;
mod vault;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use biglock::lock::{Guarded, Monitor, Outside, WaitState};
use biglock::{Node, ProposeError, SessionReply, SessionRequest, Undecided};

pub use vault::{Command, Receipt, Vault};

/// This process's cached view of the replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Known {
    /// The balance in the latest receipt.
    pub balance: u64,
    /// The sequence number of the latest receipt.
    pub number: u64,
    /// Whether waiting clients should give up.
    pub closed: bool,
}

impl Known {
    /// Caches the receipt's balance, unless a newer one is already cached. Client threads can
    /// report their receipts out of order.
    fn learn(&mut self, receipt: Receipt) {
        if receipt.number > self.number {
            self.number = receipt.number;
            self.balance = receipt.balance;
        }
    }
}

impl Guarded for Known {
    type Digest = Known;
    type Audience = ();
    const AUDIENCES: &'static [()] = &[()];

    fn digest(&self) -> Known {
        *self
    }

    fn check(&self, before: &Known) -> Result<(), String> {
        if self.number < before.number {
            Err("what is known of the balance went back".into())
        } else {
            Ok(())
        }
    }

    fn give_up(&mut self, _: &'static str) {
        self.closed = true;
    }
}

/// The client interface to the account. It can be shared between threads.
pub struct Account {
    node: Arc<Node>,
    known: Arc<Monitor<Known>>,
}

/// The reason why a command returned no receipt.
#[derive(Debug)]
pub enum Failed {
    /// The command did not run: try another node, or try later.
    Refused(ProposeError),
    /// The command is lost, or its result is unknown.
    Undecided(Undecided),
}

impl Account {
    /// Creates an account on `node`. In production, pass `Monitor::new(Known::default())` as
    /// `known`. In a model check, create the monitor with `Scenario::monitor` instead.
    pub fn new(node: Arc<Node>, known: Arc<Monitor<Known>>) -> Account {
        Account { node, known }
    }

    /// Deposits this amount.
    ///
    /// # Errors
    /// If the command was rejected or lost, or its outcome is unknown.
    pub fn deposit(&self, outside: &mut Outside, amount: u64) -> Result<Receipt, Failed> {
        self.run(outside, Command::Deposit(amount))
    }

    /// Withdraws `amount` if the balance is sufficient. The receipt's `done` field says whether the
    /// money was withdrawn.
    ///
    /// # Errors
    /// If the command was rejected or lost, or its outcome is unknown.
    pub fn withdraw(&self, outside: &mut Outside, amount: u64) -> Result<Receipt, Failed> {
        self.run(outside, Command::Withdraw(amount))
    }

    /// Opens a client session and returns its ID. Within a session, a retried command is applied at
    /// most once.
    ///
    /// # Errors
    /// If the request was rejected or lost, or its outcome is unknown.
    pub fn open_session(&self, _: &Outside) -> Result<u64, Failed> {
        let patience = Duration::from_secs(3600);
        match self.ask(SessionRequest::Open { patience })? {
            SessionReply::Opened { session } => Ok(session),
            other => unreachable!("a session is opened, not {other:?}"),
        }
    }

    /// Deposits `amount` at most once. This must be the first command in `session`. If the outcome
    /// is unknown, retries once with the same sequence number, so that a duplicate is detected.
    ///
    /// # Errors
    /// If the command was rejected or lost, or its outcome is unknown.
    pub fn deposit_once(
        &self,
        outside: &mut Outside,
        session: u64,
        amount: u64,
    ) -> Result<Receipt, Failed> {
        let call = SessionRequest::Call {
            session,
            sequence: 1,
            seen: 1,
            command: Command::Deposit(amount).encode(),
        };
        let reply = match self.ask(call.clone()) {
            // Even if the retry is rejected or lost, the first attempt may have run.
            Err(unknown @ Failed::Undecided(Undecided::Unknown)) => self.ask(call).or(Err(unknown)),
            known => known,
        };
        let receipt = match reply? {
            SessionReply::Done(reply) => Receipt::decode(&reply),
            _ => None,
        };
        let receipt = receipt.ok_or(Failed::Undecided(Undecided::Unknown))?;
        self.note(outside, receipt);
        Ok(receipt)
    }

    fn ask(&self, request: SessionRequest) -> Result<SessionReply, Failed> {
        let call = self.node.call(request).map_err(Failed::Refused)?;
        call.wait().map_err(Failed::Undecided)
    }

    fn run(&self, outside: &mut Outside, command: Command) -> Result<Receipt, Failed> {
        let receipt = self.propose(outside, command)?;
        self.note(outside, receipt);
        Ok(receipt)
    }

    fn note(&self, outside: &mut Outside, receipt: Receipt) {
        self.known
            .enter(outside, "note the receipt", |known| known.learn(receipt));
    }

    /// Proposes a command and waits for the reply. The caller must not hold the monitor's lock
    /// while waiting. The `Outside` parameter enforces this at compile time, because that token is
    /// not available inside a critical section.
    fn propose(&self, _: &Outside, command: Command) -> Result<Receipt, Failed> {
        let proposal = self
            .node
            .propose(command.encode())
            .map_err(Failed::Refused)?;
        let reply = proposal.wait().map_err(Failed::Undecided)?;
        Receipt::decode(&reply).ok_or(Failed::Undecided(Undecided::Unknown))
    }

    /// The latest balance that this process has seen. It may lag behind the cluster, but successive
    /// calls never go back to an older balance.
    pub fn balance(&self, outside: &mut Outside) -> u64 {
        self.known
            .enter(outside, "look at the balance", |known| known.balance)
    }

    /// Waits until the cached balance is at least `amount`. Returns false if the account is closed
    /// before that happens.
    pub fn wait_for(&self, outside: &mut Outside, amount: u64) -> bool {
        self.known.enter(outside, "wait for money", |section| {
            section.wait_until((), "money", |known, _| {
                if known.balance >= amount {
                    WaitState::Ready(true)
                } else if known.closed {
                    WaitState::Ready(false)
                } else {
                    WaitState::NotBefore(None)
                }
            })
        })
    }

    /// Closes the account, which wakes all clients that are blocked in `wait_for`.
    pub fn close(&self, outside: &mut Outside) {
        self.known
            .enter(outside, "close", |known| known.closed = true);
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failed::Refused(why) => write!(f, "it was not proposed: {why}"),
            Failed::Undecided(why) => write!(f, "{why}"),
        }
    }
}

impl std::error::Error for Failed {}
