//! A bank account on a replicated log: a small service around a [`Node`] whose threads are checked
//! in every interleaving.
//!
//! Clients call from their own threads. The replicated [`Vault`] decides. A [`Monitor`] guards what
//! this process knows of it, so reading the balance needs no message, and a client can sleep until
//! there is enough money. `tests/interleave.rs` has the checks. [`broken`] has versions with
//! typical mistakes, which the checks find. `tests/simulated.rs` runs the vault in a cluster.

pub mod broken;
mod vault;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use biglock::lock::{Guarded, Monitor, Outside, WaitState};
use biglock::{Node, ProposeError, SessionReply, SessionRequest, Undecided};

pub use vault::{Command, Receipt, Vault};

/// What this process knows of the vault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Known {
    /// The balance in the latest receipt.
    pub balance: u64,
    /// The number of that receipt.
    pub number: u64,
    /// Whether waiting clients should give up.
    pub closed: bool,
}

impl Known {
    /// Takes over the receipt with the higher number, whichever arrives first.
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

/// The account as clients use it. Threads can share it.
pub struct Account {
    node: Arc<Node>,
    known: Arc<Monitor<Known>>,
}

/// Why there is no receipt.
#[derive(Debug)]
pub enum Failed {
    /// The command did not run: try another node, or try later.
    Refused(ProposeError),
    /// The command is lost, or its result is unknown.
    Undecided(Undecided),
}

impl Account {
    /// Creates an account on this node. `known` is `Monitor::new(Known::default())`, or a monitor
    /// of the scenario in a check.
    pub fn new(node: Arc<Node>, known: Arc<Monitor<Known>>) -> Account {
        Account { node, known }
    }

    /// Deposits this amount.
    ///
    /// # Errors
    /// If it is not known whether the command ran.
    pub fn deposit(&self, outside: &mut Outside, amount: u64) -> Result<Receipt, Failed> {
        self.run(outside, Command::Deposit(amount))
    }

    /// Withdraws this amount if the balance is sufficient. The receipt states whether it was.
    ///
    /// # Errors
    /// If it is not known whether the command ran.
    pub fn withdraw(&self, outside: &mut Outside, amount: u64) -> Result<Receipt, Failed> {
        self.run(outside, Command::Withdraw(amount))
    }

    /// Opens a session, in which a repeated command runs once.
    ///
    /// # Errors
    /// If it is not known whether the session is open.
    pub fn open_session(&self, _: &Outside) -> Result<u64, Failed> {
        let patience = Duration::from_secs(3600);
        match self.ask(SessionRequest::Open { patience })? {
            SessionReply::Opened { session } => Ok(session),
            other => unreachable!("a session is opened, not {other:?}"),
        }
    }

    /// Deposits this amount once, as the first command of this session. If the result is unknown,
    /// sends the command again with the same number.
    ///
    /// # Errors
    /// If the result is still unknown after the second attempt.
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
            Err(Failed::Undecided(Undecided::Unknown)) => self.ask(call),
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

    /// Proposes a command and waits for the reply. It requires `Outside`, which is not available
    /// while the monitor is held, so such a call does not compile.
    fn propose(&self, _: &Outside, command: Command) -> Result<Receipt, Failed> {
        let proposal = self
            .node
            .propose(command.encode())
            .map_err(Failed::Refused)?;
        let reply = proposal.wait().map_err(Failed::Undecided)?;
        Receipt::decode(&reply).ok_or(Failed::Undecided(Undecided::Unknown))
    }

    /// The latest balance that this process knows. It never returns to an earlier one.
    pub fn balance(&self, outside: &mut Outside) -> u64 {
        self.known
            .enter(outside, "look at the balance", |known| known.balance)
    }

    /// Waits until the balance is at least this amount. Returns false if the account was closed
    /// before.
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

    /// Ends the wait of all clients.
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
