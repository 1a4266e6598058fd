//! Runs the `Vault` state machine in a simulated cluster, with partitions, crashes, snapshots and
//! membership changes.

use account::{Command, Receipt, Vault};
use biglock_verify::simulator::ServiceTest;

#[test]
fn the_vault_survives_faults() {
    ServiceTest::new(Vault::default, |client| {
        let amount = 5 * client.random.u64(1..10);
        if client.random.bool() {
            Command::Deposit(amount).encode()
        } else {
            Command::Withdraw(amount).encode()
        }
    })
    .invariant(|vault| assert_eq!(vault.balance() % 5, 0))
    .model(0, |balance, command, reply| {
        let before = *balance;
        match Command::decode(command) {
            Some(Command::Deposit(amount)) => *balance += amount,
            Some(Command::Withdraw(amount)) if amount <= before => *balance -= amount,
            _ => {}
        }
        let receipt = Receipt::decode(reply).expect("a receipt");
        receipt.balance == *balance && receipt.done == (*balance != before)
    })
    .describe(|command, reply| {
        format!(
            "{:?}: {:?}",
            Command::decode(command),
            Receipt::decode(reply)
        )
    })
    .run();
}
