//! Checks the account in every thread interleaving. Run all checks with `cargo interleave`, list
//! them with `cargo interleave --list`, or show one with `cargo interleave deposed --show`.

#[cfg(not(biglock_loom))]
compile_error!("this build has no model checker: run `cargo interleave`");

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use account::{Account, Failed, Known, Receipt, Vault};
use biglock::{Node, Outside, Time, Undecided};
use biglock_verify::user_checks::{Check, Scenario, Setup, main as check};

fn main() -> ExitCode {
    check(
        CHECKS,
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interleave.golden"),
    )
}

const CHECKS: &[Check] = &[
    Check::new(
        "withdraw",
        "of two clients that withdraw the whole balance, one is paid, and a reader sees the balance fall once",
        3,
        |scenario| two_clients(scenario, |account, outside| Ok(account.withdraw(outside, 10)?.done)),
    )
    .reaches(&["paid", "not covered", "seen before", "seen after"]),
    Check::new(
        "withdraw-what-was-seen",
        "broken: the balance is read in one critical section and set by a proposal",
        3,
        |scenario| two_clients(scenario, |account, outside| account.withdraw_what_was_seen(outside, 10)),
    )
    .finds("more was paid out than there was"),
    Check::new(
        "withdraw-and-overwrite",
        "broken: a receipt is stored, although a later one is known",
        3,
        |scenario| two_clients(scenario, |account, outside| account.withdraw_and_overwrite(outside, 10)),
    )
    .finds("what is known of the balance went back"),
    Check::new("wait", "a client that waits for money sleeps until it is there, or the account is closed", 3, wait)
        .reaches(&["money", "the money came", "closed before"]),
    Check::new(
        "wait-for-the-disk",
        "the same with a slow disk and its thread",
        3,
        wait_for_the_disk,
    )
    .reaches(&["money", "something to write", "the money came"]),
    Check::new(
        "given-up",
        "without any replies, a deposit ends as unknown, after a timeout or when the node stops",
        3,
        given_up,
    )
    .reaches(&["the next heartbeat", "given up", "shut down"]),
    Check::new(
        "in-doubt",
        "a deposit with an unknown result is repeated with its number in a session, and runs once",
        3,
        |scenario| in_doubt(scenario, |account, outside, session| account.deposit_once(outside, session, 10)),
    )
    .reaches(&["sent once", "sent again"]),
    Check::new(
        "in-doubt-without-a-session",
        "broken: a deposit with an unknown result is repeated, although it may have run",
        3,
        |scenario| in_doubt(scenario, |account, outside, _| account.deposit_again(outside, 10)),
    )
    .finds("was wanted once, and made twice"),
    Check::new(
        "retry-refused",
        "a deposit that reached the log is never reported as refused, even if its retry is",
        3,
        retry_refused,
    )
    .reaches(&["in doubt", "refused"]),
    Check::new(
        "deposed",
        "the node loses its leadership and stops at any moment: a reported payment was made, and every client gets a result",
        3,
        |scenario| deposed(scenario, |account, outside| Ok(account.withdraw(outside, 10)?.done)),
    )
    .reaches(&["paid", "in doubt", "refused"]),
    Check::new(
        "deposed-before-it-is-committed",
        "broken: the client gets its reply before the withdrawal is committed",
        3,
        |scenario| {
            deposed(scenario, |account, outside| Ok(account.withdraw_before_it_is_committed(outside, 10)));
        },
    )
    .finds("was told that it was paid"),
];

type Withdraw = fn(&Account, &mut Outside) -> Result<bool, Failed>;

/// Starts a leader, and opens an account on it with a balance of 10.
fn open(scenario: &Scenario) -> (Arc<Node>, Vault, Arc<Account>) {
    let vault = Vault::default();
    let node = scenario.leader(Setup::default(), vault.clone());
    let known = scenario.monitor(Known::default(), |known| format!("{known:?}"));
    let account = Arc::new(Account::new(node.clone(), known));
    account
        .deposit(&mut Outside::claim("setup"), 10)
        .expect("it leads");
    (node, vault, account)
}

fn account_on(scenario: &Scenario, node: Arc<Node>) -> Arc<Account> {
    let known = scenario.monitor(Known::default(), |known| {
        let closed = if known.closed { ", closed" } else { "" };
        format!(
            "balance {}, receipt {}{closed}",
            known.balance, known.number
        )
    });
    Arc::new(Account::new(node, known))
}

fn two_clients(scenario: &Scenario, withdraw: Withdraw) {
    let (_, _, account) = open(scenario);
    // The total paid out to clients. Only the invariant reads it; it is not part of the service.
    let paid = Arc::new(AtomicU64::new(0));
    let sum = paid.clone();
    scenario.invariant(move || {
        assert!(
            sum.load(Ordering::Relaxed) <= 10,
            "more was paid out than there was"
        )
    });
    for name in ["ann", "bob"] {
        let (there, account, paid) = (scenario.clone(), account.clone(), paid.clone());
        scenario.thread(name, move |outside| match withdraw(&account, outside) {
            Ok(true) => {
                paid.fetch_add(10, Ordering::Relaxed);
                there.reached("paid");
            }
            Ok(false) => there.reached("not covered"),
            Err(why) => panic!("it leads all the time: {why}"),
        });
    }
    let there = scenario.clone();
    scenario.thread("carol", move |outside| {
        there.reached(match account.balance(outside) {
            10 => "seen before",
            _ => "seen after",
        });
    });
}

fn wait(scenario: &Scenario) {
    let (_, _, account) = open(scenario);
    let (there, waits) = (scenario.clone(), account.clone());
    scenario.thread("ann", move |outside| {
        there.reached(if waits.wait_for(outside, 20) {
            "the money came"
        } else {
            "closed before"
        });
    });
    let closes = account.clone();
    scenario.thread("bob", move |outside| {
        account.deposit(outside, 10).expect("it leads all the time");
    });
    scenario.thread("the end", move |outside| closes.close(outside));
}

fn deposed(scenario: &Scenario, withdraw: Withdraw) {
    let (node, vault, account) = open(scenario);
    let told = Arc::new(AtomicU64::new(0));
    let (there, tells) = (scenario.clone(), told.clone());
    let asks = account.clone();
    scenario.thread("ann", move |outside| match withdraw(&asks, outside) {
        Ok(true) => {
            tells.store(10, Ordering::Relaxed);
            there.reached("paid");
        }
        Ok(false) => panic!("there is enough"),
        Err(Failed::Undecided(_)) => there.reached("in doubt"),
        Err(Failed::Refused(_)) => there.reached("refused"),
    });
    scenario.thread("carol", move |outside| {
        account.balance(outside);
    });
    let there = scenario.clone();
    scenario.thread("the end", move |outside| {
        there.depose(outside, &node);
        // `shutdown` returns an error if the node had already stopped because of a failure.
        assert!(node.shutdown().is_ok());
    });
    scenario.finally(move || {
        let paid = 10 - vault.balance();
        let told = told.load(Ordering::Relaxed);
        assert!(
            told <= paid,
            "ann was told that it was paid, but the vault did not run the command"
        );
    });
}

fn wait_for_the_disk(scenario: &Scenario) {
    let node = scenario.leader(Setup::default().slow_disk(), Vault::default());
    let account = account_on(scenario, node);
    let (there, waits) = (scenario.clone(), account.clone());
    scenario.thread("ann", move |outside| {
        assert!(waits.wait_for(outside, 10));
        there.reached("the money came");
    });
    scenario.thread("bob", move |outside| {
        account.deposit(outside, 10).expect("it leads all the time");
    });
}

fn given_up(scenario: &Scenario) {
    let node = scenario.leader(Setup::default().silent().upkeep(), Vault::default());
    let account = account_on(scenario, node.clone());
    let there = scenario.clone();
    scenario.thread("ann", move |outside| match account.deposit(outside, 10) {
        Err(Failed::Undecided(Undecided::Unknown)) => there.reached("given up"),
        Err(_) => there.reached("shut down"),
        Ok(receipt) => panic!("there are no replies: {receipt:?}"),
    });
    let there = scenario.clone();
    scenario.thread("time", move |outside| {
        there.pass_time(outside, Time::from_millis(600));
        assert!(node.shutdown().is_ok());
    });
}

fn retry_refused(scenario: &Scenario) {
    let node = scenario.leader(Setup::default().silent().upkeep(), Vault::default());
    let account = account_on(scenario, node.clone());
    let before = node.status().last_log.index;
    let (there, leader) = (scenario.clone(), node.clone());
    // Nothing is committed without replies, so the session need not exist.
    scenario.thread("ann", move |outside| {
        match account.deposit_once(outside, 1, 10) {
            Err(Failed::Refused(_)) => {
                let is_logged = leader.status().last_log.index > before;
                assert!(!is_logged, "a refused deposit is in the log");
                there.reached("refused");
            }
            Err(Failed::Undecided(_)) => there.reached("in doubt"),
            Ok(receipt) => panic!("there are no replies: {receipt:?}"),
        }
    });
    let there = scenario.clone();
    scenario.thread("time", move |outside| {
        there.pass_time(outside, Time::from_millis(600));
        assert!(node.shutdown().is_ok());
    });
}

type Deposit = fn(&Account, &mut Outside, u64) -> Result<Receipt, Failed>;

/// Advances the clock at any point during a deposit. The deposit can then time out with an unknown
/// outcome and still be committed, so a careless retry would apply it twice.
fn in_doubt(scenario: &Scenario, deposit: Deposit) {
    let vault = Vault::default();
    let node = scenario.leader(Setup::default().upkeep(), vault.clone());
    let account = account_on(scenario, node.clone());
    let session = account.open_session(&Outside::claim("setup"));
    let session = session.expect("it leads");
    let before = node.status().last_log.index;
    let there = scenario.clone();
    scenario.thread("ann", move |outside| {
        deposit(&account, outside, session).expect("time passes once");
        there.reached(match node.status().last_log.index - before {
            1 => "sent once",
            _ => "sent again",
        });
    });
    let there = scenario.clone();
    scenario.thread("time", move |outside| {
        there.pass_time(outside, Time::from_millis(600));
    });
    scenario.finally(move || {
        let why = "a deposit was wanted once, and made twice";
        assert!(vault.balance() == 10, "{why}");
    });
}
