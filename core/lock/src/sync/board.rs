//! The activity board: a table of what each thread is doing, which `biglock::Node::threads`
//! reports. It serves only for diagnostics, and never affects a node's behaviour.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use super::Mutex;
use crate::outside::Thread;
use crate::{Activity, ThreadActivity};

/// A table with one row per thread, showing what that thread is doing. It has its own mutex, so it
/// can be read while a thread hangs with the big lock. No other lock is taken under that mutex.
///
/// To save locking, a thread updates its row when it enters a critical section, but only clears
/// `is_held` when it leaves. The next thread to enter corrects the stale row, and `read` corrects
/// its own copy.
pub(crate) struct Board {
    rows: Mutex<Rows>,
    /// True until the thread that most recently acquired the big lock leaves its critical section.
    is_held: AtomicBool,
}

impl Board {
    pub(crate) fn new() -> Board {
        Board {
            rows: Mutex::default(),
            is_held: AtomicBool::new(false),
        }
    }

    /// Records that `thread` is waiting for `lock`, if the lock is currently held. A thread that
    /// sees the lock free but then loses the race for it is not recorded as waiting.
    #[inline]
    pub(crate) fn wants<T>(&self, thread: Thread, section: &'static str, lock: &Mutex<T>) {
        if lock.is_locked() {
            self.set(thread, Activity::WantsLock(section));
        }
    }

    /// Records that `thread` has acquired the big lock, and that the previous holder has therefore
    /// left. `claim` comes from the thread's `Outside` token, and keeps the thread listed for as
    /// long as the token exists.
    pub(crate) fn enters(&self, thread: Thread, claim: Option<&Arc<()>>, section: &'static str) {
        let mut rows = self.rows.lock();
        rows.leave();
        let at = rows.set(thread, Activity::Inside(section));
        if let Some(claim) = claim {
            rows.active[at]
                .claim
                .get_or_insert_with(|| Arc::downgrade(claim));
        }
        rows.active.swap(0, at);
        self.is_held.store(true, Relaxed);
    }

    /// Records that the current critical section is ending. Call it before releasing the big lock.
    #[inline]
    pub(crate) fn leaves(&self) {
        self.is_held.store(false, Relaxed);
    }

    pub(crate) fn set(&self, thread: Thread, activity: Activity) {
        self.rows.lock().set(thread, activity);
    }

    /// Records that `thread` waits for `what`, outside the monitor.
    pub(crate) fn blocks(&self, thread: Thread, what: &'static str) {
        let mut rows = self.rows.lock();
        let at = rows.set(thread, Activity::WaitsFor(what));
        let row = rows.active.remove(at);
        rows.blocked.insert(thread.token, row);
    }

    /// Records that the wait of `thread`, which began after `section`, has ended.
    pub(crate) fn unblocks(&self, thread: Thread, section: &'static str) {
        let mut rows = self.rows.lock();
        if let Some(claim) = rows.blocked.remove(&thread.token).and_then(|row| row.claim) {
            let at = rows.set(thread, Activity::OutsideAfter(section));
            rows.active[at].claim = Some(claim);
        }
    }

    pub(crate) fn clear(&self, thread: Thread) {
        self.rows
            .lock()
            .active
            .retain(|row| row.thread.token != thread.token);
    }

    pub(crate) fn read(&self) -> Vec<ThreadActivity> {
        let guard = self.rows.lock();
        let (mut rows, is_held) = (guard.clone(), self.is_held.load(Relaxed));
        drop(guard);
        if !is_held {
            rows.leave();
        }
        let mut rows = Vec::from_iter(rows.active.into_iter().chain(rows.blocked.into_values()));
        rows.retain(|row| !row.is_over());
        rows.sort_by_key(|row| (row.thread.name, row.thread.token));
        let show = |row: Row| ThreadActivity {
            thread: row.thread.name,
            activity: row.activity,
        };
        rows.into_iter().map(show).collect()
    }
}

/// One row per thread.
#[derive(Clone, Default)]
struct Rows {
    /// The most recent holder of the big lock is kept first, because most lookups are for that
    /// thread.
    active: Vec<Row>,
    /// The callers that are blocked outside the monitor, by token. There may be thousands, so they
    /// are kept out of the list that each critical section searches.
    blocked: BTreeMap<u64, Row>,
}

impl Rows {
    /// Marks the most recent lock holder as having left its critical section, if its row still
    /// shows it inside.
    #[inline]
    fn leave(&mut self) {
        if let Some(Row { activity, .. }) = self.active.first_mut()
            && let Activity::Inside(section) = *activity
        {
            *activity = Activity::OutsideAfter(section);
        }
    }

    /// Sets the thread's activity, adding a row if it has none. Returns the index of the row.
    #[inline]
    fn set(&mut self, thread: Thread, activity: Activity) -> usize {
        let Some(at) = self
            .active
            .iter()
            .position(|row| row.thread.token == thread.token)
        else {
            self.active.retain(|row| !row.is_over());
            self.active.push(Row {
                thread,
                activity,
                claim: None,
            });
            return self.active.len() - 1;
        };
        self.active[at].activity = activity;
        at
    }
}

#[derive(Clone)]
struct Row {
    thread: Thread,
    activity: Activity,
    /// A weak reference into the thread's `Outside` token, to detect when the token is dropped.
    /// `None` for a token that lasts for only one API call.
    claim: Option<Weak<()>>,
}

impl Row {
    /// True if this row is obsolete: the thread has left its critical section and has no long-lived
    /// `Outside` token. Obsolete rows are removed whenever a row is added.
    fn is_over(&self) -> bool {
        let is_dropped = |claim: &Weak<()>| claim.strong_count() == 0;
        matches!(self.activity, Activity::OutsideAfter(_))
            && self.claim.as_ref().is_none_or(is_dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outside;

    fn shown(board: &Board) -> Vec<(&'static str, Activity)> {
        let rows = board.read().into_iter();
        rows.map(|row| (row.thread, row.activity)).collect()
    }

    fn enter(board: &Board, outside: &Outside, section: &'static str) {
        board.enters(outside.thread, outside.claim.as_ref(), section);
    }

    #[test]
    fn only_the_holder_is_inside() {
        let (board, lock) = (Board::new(), Mutex::new(()));
        let [a, b] = ["a", "b"].map(Outside::claim);
        board.wants(a.thread, "first", &lock);
        let guard = lock.lock();
        enter(&board, &a, "first");
        board.wants(b.thread, "second", &lock);
        let wants = ("b", Activity::WantsLock("second"));
        assert_eq!(shown(&board), [("a", Activity::Inside("first")), wants]);
        board.leaves();
        drop(guard);
        let has_left = ("a", Activity::OutsideAfter("first"));
        assert_eq!(shown(&board), [has_left, wants]);
        enter(&board, &b, "second");
        assert_eq!(shown(&board), [has_left, ("b", Activity::Inside("second"))]);
    }

    #[test]
    fn calls_that_have_returned_leave_no_rows() {
        let board = Board::new();
        for _ in 0..100 {
            enter(&board, &Outside::caller(), "call");
            assert_eq!(shown(&board), [("caller", Activity::Inside("call"))]);
            board.leaves();
            assert_eq!(shown(&board), []);
        }
        assert_eq!(board.rows.lock().active.len(), 1);
    }

    #[test]
    fn blocked_callers_are_shown_but_not_searched() {
        let (board, callers) = (Board::new(), [Outside::claim("a"), Outside::caller()]);
        for caller in &callers {
            enter(&board, caller, "watch");
            board.leaves();
            board.blocks(caller.thread, "a leader");
        }
        let waits = Activity::WaitsFor("a leader");
        assert_eq!(shown(&board), [("a", waits), ("caller", waits)]);
        assert!(board.rows.lock().active.is_empty());
        for caller in &callers {
            board.unblocks(caller.thread, "watch");
        }
        assert_eq!(shown(&board), [("a", Activity::OutsideAfter("watch"))]);
    }

    #[test]
    fn dropped_permissions_leave_no_rows() {
        let board = Board::new();
        for _ in 0..100 {
            let outside = Outside::claim("task");
            enter(&board, &outside, "deliver");
            board.leaves();
            assert_eq!(shown(&board), [("task", Activity::OutsideAfter("deliver"))]);
            drop(outside);
            assert_eq!(shown(&board), []);
        }
        assert_eq!(board.rows.lock().active.len(), 1);
    }

    #[test]
    fn a_thread_keeps_its_row_with_a_second_permission() {
        let (board, outside) = (Board::new(), Outside::claim("a"));
        enter(&board, &outside, "first");
        enter(&board, &outside.again(), "second");
        board.leaves();
        assert_eq!(shown(&board), [("a", Activity::OutsideAfter("second"))]);
    }
}
