//! Runs blocking code, such as a client's lanes and callers, as coroutines on the site's thread.
//! A task runs until it waits, and tasks take turns in a fixed order, so every run is the same.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Wake, Waker};

use biglock::Time;
use generator::{Generator, Gn};

/// The stack size of a task, in machine words.
const STACK: usize = 1 << 16;

/// A task yields the time at which it continues even if nothing wakes it.
type Coroutine = Generator<'static, (), Time>;

thread_local! {
    static RUNNING: RefCell<Option<Waker>> = const { RefCell::new(None) };
}

/// The waker of the task that calls this.
pub(crate) fn waker() -> Waker {
    RUNNING.with_borrow(|it| it.clone().expect("only a task can wait"))
}

/// Suspends the calling task until it is woken, or until this time.
pub(crate) fn park(until: Time) {
    #[allow(deprecated, reason = "a socket cannot be given the coroutine's scope")]
    generator::yield_with(until);
}

pub(crate) struct NewTask {
    pub(crate) body: Box<dyn FnOnce() + Send>,
    /// A client's dispatcher has no waker, so it runs after every other task instead.
    pub(crate) is_dispatcher: bool,
}

struct Task {
    coroutine: Coroutine,
    until: Time,
    is_woken: Arc<Flag>,
    is_dispatcher: bool,
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct Tasks {
    waiting: Vec<Task>,
    /// Coroutines that have ended, whose stacks are reused.
    ended: Vec<Coroutine>,
}

impl Tasks {
    pub(crate) fn add(&mut self, new: NewTask) {
        let body = move || {
            (new.body)();
            Time::NEVER
        };
        let coroutine = match self.ended.pop() {
            Some(mut coroutine) => {
                coroutine.init_code(body);
                coroutine
            }
            None => Gn::new_opt(STACK, body),
        };
        self.waiting.push(Task {
            coroutine,
            until: Time::ZERO,
            is_woken: Arc::new(Flag(false.into())),
            is_dispatcher: new.is_dispatcher,
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// When the next task can run.
    pub(crate) fn due(&self) -> Time {
        let times = self.waiting.iter().map(Task::due);
        times.min().unwrap_or(Time::NEVER)
    }

    /// Gives a turn to each task that can run.
    pub(crate) fn run(&mut self, now: Time) {
        let mut has_run = false;
        for is_dispatcher in [false, true] {
            for task in &mut self.waiting {
                let is_due = task.due() <= now || is_dispatcher && has_run;
                if task.is_dispatcher == is_dispatcher && is_due {
                    task.is_woken.0.store(false, Relaxed);
                    RUNNING.set(Some(task.is_woken.clone().into()));
                    task.until = task.coroutine.resume().unwrap_or(Time::NEVER);
                    RUNNING.set(None);
                    has_run |= !is_dispatcher;
                }
            }
        }
        let ended = self.waiting.extract_if(.., |it| it.coroutine.is_done());
        self.ended.extend(ended.map(|it| it.coroutine));
    }
}

impl Task {
    fn due(&self) -> Time {
        if self.is_woken.0.load(Relaxed) {
            Time::ZERO
        } else {
            self.until
        }
    }
}
