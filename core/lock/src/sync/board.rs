//! The activity of each thread, for `biglock::Node::threads`. No logic reads it.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use super::Mutex;
use crate::outside::Thread;
use crate::{Activity, ThreadActivity};

/// The board has its own lock, so that it can be read while a thread holds the big one. That is
/// held for one access, and no other lock is taken meanwhile.
///
/// A section usually takes it once, when it enters. Its row shows it inside until the next section
/// enters, and `is_held` corrects that.
pub(crate) struct Board {
    rows: Mutex<Rows>,
    /// Whether the thread that has entered last still holds the big lock.
    is_held: AtomicBool,
}

impl Board {
    pub(crate) fn new() -> Board {
        Board {
            rows: Mutex::default(),
            is_held: AtomicBool::new(false),
        }
    }

    /// Shows that a thread wants `lock`, if another thread holds it now. A thread that loses a race
    /// for a free lock is not shown; the winner is.
    #[inline]
    pub(crate) fn wants<T>(&self, thread: Thread, section: &'static str, lock: &Mutex<T>) {
        if lock.is_locked() {
            self.set(thread, Activity::WantsLock(section));
        }
    }

    /// Shows that a thread has taken the big lock, so all others have left. Its row stays at least
    /// as long as `claim` exists.
    pub(crate) fn enters(&self, thread: Thread, claim: Option<&Arc<()>>, section: &'static str) {
        let mut rows = self.rows.lock();
        rows.leave();
        let at = rows.set(thread, Activity::Inside(section));
        if let Some(claim) = claim {
            rows.0[at]
                .claim
                .get_or_insert_with(|| Arc::downgrade(claim));
        }
        rows.0.swap(0, at);
        self.is_held.store(true, Relaxed);
    }

    /// Call it before the thread releases the big lock.
    #[inline]
    pub(crate) fn leaves(&self) {
        self.is_held.store(false, Relaxed);
    }

    pub(crate) fn set(&self, thread: Thread, activity: Activity) {
        self.rows.lock().set(thread, activity);
    }

    pub(crate) fn clear(&self, thread: Thread) {
        self.rows
            .lock()
            .0
            .retain(|row| row.thread.token != thread.token);
    }

    pub(crate) fn read(&self) -> Vec<ThreadActivity> {
        let guard = self.rows.lock();
        let (mut rows, is_held) = (guard.clone(), self.is_held.load(Relaxed));
        drop(guard);
        if !is_held {
            rows.leave();
        }
        let Rows(mut rows) = rows;
        rows.retain(|row| !row.is_over());
        rows.sort_by_key(|row| (row.thread.name, row.thread.token));
        let show = |row: Row| ThreadActivity {
            thread: row.thread.name,
            activity: row.activity,
        };
        rows.into_iter().map(show).collect()
    }
}

/// The row of the thread that has entered last comes first, so most searches end there.
#[derive(Clone, Default)]
struct Rows(Vec<Row>);

impl Rows {
    /// Shows that the thread which has entered last has left, unless it waits.
    #[inline]
    fn leave(&mut self) {
        if let Some(Row { activity, .. }) = self.0.first_mut()
            && let Activity::Inside(section) = *activity
        {
            *activity = Activity::OutsideAfter(section);
        }
    }

    /// Returns the position of the thread's row.
    #[inline]
    fn set(&mut self, thread: Thread, activity: Activity) -> usize {
        let Some(at) = self
            .0
            .iter()
            .position(|row| row.thread.token == thread.token)
        else {
            self.0.retain(|row| !row.is_over());
            self.0.push(Row {
                thread,
                activity,
                claim: None,
            });
            return self.0.len() - 1;
        };
        self.0[at].activity = activity;
        at
    }
}

#[derive(Clone)]
struct Row {
    thread: Thread,
    activity: Activity,
    /// Shows whether the thread still has the permission that it claimed.
    claim: Option<Weak<()>>,
}

impl Row {
    /// Whether its call has returned, or its permission was dropped. The next new row replaces it.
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
        assert_eq!(board.rows.lock().0.len(), 1);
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
        assert_eq!(board.rows.lock().0.len(), 1);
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
