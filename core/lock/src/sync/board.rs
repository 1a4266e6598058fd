//! The activity of each thread, for `biglock::Node::threads`. No logic reads it.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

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

    /// Shows that a thread has taken the big lock, so all others have left.
    pub(crate) fn enters(&self, thread: Thread, section: &'static str) {
        let mut rows = self.rows.lock();
        rows.leave();
        let at = rows.set(thread, Activity::Inside(section));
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
            .retain(|(of, _)| of.token != thread.token);
    }

    pub(crate) fn read(&self) -> Vec<ThreadActivity> {
        let guard = self.rows.lock();
        let (mut rows, is_held) = (guard.clone(), self.is_held.load(Relaxed));
        drop(guard);
        if !is_held {
            rows.leave();
        }
        let Rows(mut rows) = rows;
        rows.retain(|row| !is_over(row));
        rows.sort_by_key(|(thread, _)| (thread.name, thread.token));
        let show = |(of, activity): (Thread, _)| ThreadActivity {
            thread: of.name,
            activity,
        };
        rows.into_iter().map(show).collect()
    }
}

/// The row of the thread that has entered last comes first, so most searches end there.
#[derive(Clone, Default)]
struct Rows(Vec<(Thread, Activity)>);

impl Rows {
    /// Shows that the thread which has entered last has left, unless it waits.
    #[inline]
    fn leave(&mut self) {
        if let Some((_, activity)) = self.0.first_mut()
            && let Activity::Inside(section) = *activity
        {
            *activity = Activity::OutsideAfter(section);
        }
    }

    /// Returns the position of the thread's row.
    #[inline]
    fn set(&mut self, thread: Thread, activity: Activity) -> usize {
        let Some(at) = self.0.iter().position(|(of, _)| of.token == thread.token) else {
            self.0.retain(|row| !is_over(row));
            self.0.push((thread, activity));
            return self.0.len() - 1;
        };
        let (of, shown) = &mut self.0[at];
        (of.is_lasting, *shown) = (of.is_lasting || thread.is_lasting, activity);
        at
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
        assert_eq!(board.rows.lock().0.len(), 1);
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
