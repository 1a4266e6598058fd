//! Threads that take turns. The test's thread passes the baton to one of them, and waits until that
//! thread blocks in the simulated network or ends. So every run has the same order of events.

use std::cell::OnceCell;
use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Builder, JoinHandle};

use biglock::Time;

use super::network::Socket;
use crate::common::TIMEOUT;

/// A thread continues when its socket has input, or at the time `until`.
#[derive(Clone, Copy)]
pub struct Wait {
    pub socket: Option<Socket>,
    pub until: Time,
}

thread_local! {
    static BATON: OnceCell<(Receiver<()>, Sender<Wait>)> = const { OnceCell::new() };
}

/// Whether the current thread is a [`Runner`].
pub fn is_held() -> bool {
    BATON.with(|baton| baton.get().is_some())
}

/// Blocks the current runner until its next turn. Unwinds if the test has ended meanwhile.
pub fn hand_back(wait: Wait) {
    let has_turn = BATON.with(|baton| {
        let (turns, waits) = baton.get().unwrap();
        waits.send(wait).is_ok() && turns.recv().is_ok()
    });
    if !has_turn && !std::thread::panicking() {
        resume_unwind(Box::new("the test has ended"));
    }
}

/// A thread that is blocked in the simulated network.
pub struct Runner {
    pub wait: Wait,
    turns: Sender<()>,
    waits: Receiver<Wait>,
    thread: JoinHandle<()>,
}

impl Runner {
    /// Runs `work` until it blocks. Returns `None` if it has ended instead.
    pub fn start(work: impl FnOnce() + Send + 'static) -> Option<Runner> {
        let ((turns, own_turns), (own_waits, waits)) = (channel(), channel());
        let thread = Builder::new().name("runner".into()).spawn(move || {
            BATON.with(|baton| baton.set((own_turns, own_waits)).unwrap());
            work();
        });
        Runner::await_baton(turns, waits, thread.unwrap())
    }

    /// Like `start`, for the next turn.
    pub fn resume(self) -> Option<Runner> {
        self.turns.send(()).unwrap();
        Runner::await_baton(self.turns, self.waits, self.thread)
    }

    fn await_baton(
        turns: Sender<()>,
        waits: Receiver<Wait>,
        thread: JoinHandle<()>,
    ) -> Option<Runner> {
        match waits.recv_timeout(TIMEOUT) {
            Ok(wait) => Some(Runner {
                wait,
                turns,
                waits,
                thread,
            }),
            Err(RecvTimeoutError::Timeout) => panic!("a thread blocks outside of the network"),
            Err(RecvTimeoutError::Disconnected) => thread.join().err().map(|it| resume_unwind(it)),
        }
    }
}
