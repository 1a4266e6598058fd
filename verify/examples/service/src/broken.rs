//! Variants of the account's methods with typical concurrency bugs. Each compiles and passes the
//! single-threaded test, but a model check in `tests/interleave.rs` finds its bug.

use biglock::{Outside, Undecided};

use crate::{Account, Command, Failed, Known, Receipt};

impl Account {
    /// Withdraws by reading the balance and then proposing a new balance. The bug is that another
    /// client can change the balance between the two steps. See rule 5 of MIT 6.824's Raft locking
    /// advice: check your assumptions again after releasing a lock.
    ///
    /// # Errors
    /// If the command was rejected or lost, or its outcome is unknown.
    pub fn withdraw_what_was_seen(
        &self,
        outside: &mut Outside,
        amount: u64,
    ) -> Result<bool, Failed> {
        let seen = self.balance(outside);
        match seen.checked_sub(amount) {
            Some(rest) => Ok(self.run(outside, Command::Set(rest))?.done),
            None => Ok(false),
        }
    }

    /// Withdraws, and always caches the balance from the receipt. The bug is that another thread
    /// may already have cached a newer balance, which this method then overwrites.
    ///
    /// # Errors
    /// If the command was rejected or lost, or its outcome is unknown.
    pub fn withdraw_and_overwrite(
        &self,
        outside: &mut Outside,
        amount: u64,
    ) -> Result<bool, Failed> {
        let receipt = self.propose(outside, Command::Withdraw(amount))?;
        self.known.enter(outside, "note the receipt", |known| {
            **known = Known {
                balance: receipt.balance,
                number: receipt.number,
                ..**known
            };
        });
        Ok(receipt.done)
    }

    /// Deposits, and retries once if the outcome is unknown. The bug is that the retry uses no
    /// session, so the deposit can be applied twice.
    ///
    /// # Errors
    /// If the last attempt was rejected or lost, or its outcome is unknown.
    pub fn deposit_again(&self, outside: &mut Outside, amount: u64) -> Result<Receipt, Failed> {
        match self.deposit(outside, amount) {
            Err(Failed::Undecided(Undecided::Unknown)) => self.deposit(outside, amount),
            known => known,
        }
    }

    /// Updates the cached balance and reports success without waiting for the commit. The bug is
    /// that the withdrawal may never be committed.
    pub fn withdraw_before_it_is_committed(&self, outside: &mut Outside, amount: u64) -> bool {
        let covered = self.known.enter(outside, "book it", |known| {
            let rest = known.balance.checked_sub(amount);
            known.balance = rest.unwrap_or(known.balance);
            rest.is_some()
        });
        covered
            && self
                .node
                .propose(Command::Withdraw(amount).encode())
                .is_ok()
    }
}
