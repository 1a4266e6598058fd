//! The election from lecture 5 of MIT 6.824, under plain loom. It uses nothing of Biglock, so you
//! can rewrite all of it. `cargo verify-small lecture` runs it, and `docs/course.md` has three
//! edits that fail. The next step is `docs/check-your-code.md`.

#![cfg(biglock_loom)]

use std::cell::RefCell;
use std::io::{Write, stderr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

// These replace the types of std. Loom chooses which thread runs at each of their calls.
use loom::sync::{Condvar, Mutex};
use loom::thread;

#[derive(Default)]
struct Peer {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    term: u64,
    voted_for: Option<usize>,
    /// For each reply: the term of its request, and whether it grants the vote.
    replies: Vec<(u64, bool)>,
}

/// The RPC handler. A call of this function stands for the network.
fn request_vote(peers: &[Peer], me: usize, term: u64, candidate: usize) -> bool {
    let mut state = peers[me].state.lock().unwrap();
    if term > state.term {
        (state.term, state.voted_for) = (term, None);
    }
    let grants = term == state.term && *state.voted_for.get_or_insert(candidate) == candidate;
    let verb = if grants { "votes for" } else { "refuses" };
    log(me, format!("{verb} peer {candidate} in term {term}"));
    grants
}

/// The thread of one request.
fn ask(peers: &[Peer], me: usize, term: u64, voter: usize) {
    log(me, format!("calls peer {voter}"));
    // Rule 4: a call may take long, so it runs without the lock.
    let is_granted = request_vote(peers, voter, term, me);
    let mut state = peers[me].state.lock().unwrap();
    state.replies.push((term, is_granted));
    log(me, format!("records the reply of peer {voter}"));
    peers[me].changed.notify_all();
}

/// Asks these voters. Returns the term in which this peer now leads, if it has won.
fn campaign(peers: &Arc<Vec<Peer>>, me: usize, voters: &[usize]) -> Option<u64> {
    let mut state = peers[me].state.lock().unwrap();
    let term = state.term + 1;
    (state.term, state.voted_for) = (term, Some(me));
    log(me, format!("campaigns in term {term}"));
    for &voter in voters {
        let peers = peers.clone();
        thread::spawn(move || ask(&peers, me, term, voter));
    }
    let has_majority = loop {
        let count = |reply| state.replies.iter().filter(|it| **it == reply).count();
        let (granted, refused) = (count((term, true)), count((term, false)));
        let has_majority = 1 + granted > peers.len() / 2;
        if has_majority || granted + refused == voters.len() {
            break has_majority;
        }
        log(me, "waits for votes".into());
        state = peers[me].changed.wait(state).unwrap();
    };
    // Rule 5: the lock was free during the wait, so look at the term again.
    let leads = has_majority && state.term == term;
    let verb = if leads { "leads" } else { "gives up" };
    log(me, format!("{verb} in term {}", state.term));
    leads.then_some(state.term)
}

/// Peers 0 and 1 campaign at the same time, and cannot reach peer 2. Loom has room for five
/// threads, so one peer may ask peer 2 as well. That search is about a hundred times as long.
#[test]
fn lecture_election() {
    static HAS_WINNER: AtomicBool = AtomicBool::new(false);
    std::panic::set_hook(Box::new(report));
    loom::model(|| {
        LOG.take();
        let peers = Arc::new(Vec::from_iter((0..3).map(|_| Peer::default())));
        let same = peers.clone();
        let rival = thread::spawn(move || campaign(&same, 1, &[0]));
        let (first, second) = (campaign(&peers, 0, &[1]), rival.join().unwrap());
        if let Some(term) = first.or(second) {
            assert!(first != second, "two leaders in term {term}");
            HAS_WINNER.store(true, Relaxed);
        }
    });
    assert!(HAS_WINNER.load(Relaxed), "no execution elects a leader");
}

// The events of the current execution. All threads of loom share one thread of the system.
thread_local!(static LOG: RefCell<String> = RefCell::default());

/// The `DPrintf` of the labs. Only an execution that fails is printed.
fn log(peer: usize, event: String) {
    LOG.with_borrow_mut(|log| *log += &format!("  peer {peer} {event}\n"));
}

/// Prints the failure and exits. After a deadlock, loom would panic again and abort the process.
fn report(panic: &std::panic::PanicHookInfo<'_>) {
    let text = panic.to_string();
    let (place, message) = text.split_once(":\n").unwrap_or(("", &text));
    let why = if message.starts_with("deadlock") {
        "deadlock. A call without an answer waits for a lock: which thread holds it?\n        \
         A peer that has its replies and still waits has missed a broadcast."
    } else {
        &format!("{message}\n        {place}")
    };
    // Rust's harness would hold back the text of `eprintln!`.
    let _ = writeln!(stderr(), "\n{}\nBroken: {why}\n", LOG.take());
    std::process::exit(1);
}
