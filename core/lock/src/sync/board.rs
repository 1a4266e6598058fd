//! The activity of each thread, for `biglock::Node::threads`. No logic reads it.

use super::Mutex;
use crate::outside::Thread;
use crate::{Activity, ThreadActivity};

/// The board has its own lock, so that it can be read while a thread holds the big one. That is
/// held for one access, and no other lock is taken meanwhile.
pub(crate) struct Board {
    rows: Mutex<Vec<(Thread, Activity)>>,
}

impl Board {
    pub(crate) fn new() -> Board {
        Board {
            rows: Mutex::default(),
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

    /// Shows that a thread has taken the big lock.
    pub(crate) fn enters(&self, thread: Thread, section: &'static str) {
        self.set(thread, Activity::Inside(section));
    }

    /// Call it before the thread releases the big lock. Until then, no other thread is inside.
    pub(crate) fn leaves(&self) {
        for (_, activity) in self.rows.lock().iter_mut() {
            if let Activity::Inside(section) = *activity {
                *activity = Activity::OutsideAfter(section);
            }
        }
    }

    pub(crate) fn set(&self, thread: Thread, activity: Activity) {
        let mut rows = self.rows.lock();
        if let Some((of, shown)) = rows.iter_mut().find(|(of, _)| of.token == thread.token) {
            of.is_lasting |= thread.is_lasting;
            *shown = activity;
        } else {
            rows.retain(|row| !is_over(row));
            rows.push((thread, activity));
        }
    }

    pub(crate) fn clear(&self, thread: Thread) {
        self.rows.lock().retain(|(of, _)| of.token != thread.token);
    }

    pub(crate) fn read(&self) -> Vec<ThreadActivity> {
        let mut rows = self.rows.lock().clone();
        rows.retain(|row| !is_over(row));
        rows.sort_by_key(|(thread, _)| (thread.name, thread.token));
        let show = |(of, activity): (Thread, _)| ThreadActivity {
            thread: of.name,
            activity,
        };
        rows.into_iter().map(show).collect()
    }
}

/// Whether this is the row of a call that has returned. The next new row replaces it.
fn is_over((thread, activity): &(Thread, Activity)) -> bool {
    !thread.is_lasting && matches!(activity, Activity::OutsideAfter(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outside;

    fn shown(board: &Board) -> Vec<(&'static str, Activity)> {
        let rows = board.read().into_iter();
        rows.map(|row| (row.thread, row.activity)).collect()
    }

    #[test]
    fn only_the_holder_is_inside() {
        let (board, lock) = (Board::new(), Mutex::new(()));
        let [a, b] = ["a", "b"].map(|name| Outside::claim(name).thread);
        board.wants(a, "first", &lock);
        let guard = lock.lock();
        board.enters(a, "first");
        board.wants(b, "second", &lock);
        let wants = ("b", Activity::WantsLock("second"));
        assert_eq!(shown(&board), [("a", Activity::Inside("first")), wants]);
        board.leaves();
        drop(guard);
        let has_left = ("a", Activity::OutsideAfter("first"));
        assert_eq!(shown(&board), [has_left, wants]);
        board.enters(b, "second");
        assert_eq!(shown(&board), [has_left, ("b", Activity::Inside("second"))]);
    }

    #[test]
    fn calls_that_have_returned_leave_no_rows() {
        let board = Board::new();
        for _ in 0..100 {
            board.enters(Outside::caller().thread, "call");
            assert_eq!(shown(&board), [("caller", Activity::Inside("call"))]);
            board.leaves();
            assert_eq!(shown(&board), []);
        }
        assert_eq!(board.rows.lock().len(), 1);
    }

    #[test]
    fn a_thread_keeps_its_row_with_a_second_permission() {
        let (board, outside) = (Board::new(), Outside::claim("a"));
        board.enters(outside.thread, "first");
        board.enters(outside.again().thread, "second");
        board.leaves();
        assert_eq!(shown(&board), [("a", Activity::OutsideAfter("second"))]);
    }
}
