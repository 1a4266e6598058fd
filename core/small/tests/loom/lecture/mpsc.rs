//! A channel for loom that behaves like [`std::sync::mpsc`]: `use lecture::mpsc;`.
//!
//! The channel of std blocks all threads of loom at once. Loom's own never closes, and fails if a
//! vote arrives after the count. This one has no bound, no timeout and no `try_recv`.
//!
//! Only the order of the sends decides what `recv` returns, so loom varies only that order. A
//! channel of a `Mutex` and a `Condvar` would make the search many times as long.

use std::cell::Cell;
use std::collections::VecDeque;
use std::marker::PhantomData;
pub use std::sync::mpsc::{RecvError, SendError};
use std::sync::{Arc, Mutex, MutexGuard};

use loom::sync::atomic::{Ordering::SeqCst, fence};
use loom::thread::{self, Thread};

pub fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let queue = Mutex::new(Queue {
        items: VecDeque::new(),
        senders: 1,
        has_receiver: true,
        parked: None,
    });
    let order = loom::sync::Mutex::new(());
    let shared = Arc::new(Shared { queue, order });
    (Sender(shared.clone()), Receiver(shared, PhantomData))
}

struct Shared<T> {
    /// Loom does not see this lock, so no thread may hold it when loom can switch.
    queue: Mutex<Queue<T>>,
    /// Loom tries each order of the calls that take this lock.
    order: loom::sync::Mutex<()>,
}

impl<T> Shared<T> {
    fn queue(&self) -> MutexGuard<'_, Queue<T>> {
        // Tells loom that the receiver sees what a sender has written before.
        fence(SeqCst);
        self.queue.lock().unwrap()
    }
}

struct Queue<T> {
    items: VecDeque<T>,
    senders: usize,
    has_receiver: bool,
    parked: Option<Thread>,
}

impl<T> Queue<T> {
    fn wake(&mut self) {
        if let Some(receiver) = self.parked.take() {
            receiver.unpark();
        }
    }
}

pub struct Sender<T>(Arc<Shared<T>>);

impl<T> Sender<T> {
    /// Never waits. Fails if the receiver is gone.
    pub fn send(&self, item: T) -> Result<(), SendError<T>> {
        let _order = self.0.order.lock().unwrap();
        let mut queue = self.0.queue();
        if !queue.has_receiver {
            return Err(SendError(item));
        }
        queue.items.push_back(item);
        queue.wake();
        Ok(())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.queue().senders += 1;
        Sender(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut queue = self.0.queue();
        queue.senders -= 1;
        if queue.senders == 0 {
            queue.wake();
        }
    }
}

/// As in std, it is not `Sync`: only one thread can wait.
pub struct Receiver<T>(Arc<Shared<T>>, PhantomData<Cell<()>>);

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let queue = self.0.queue();
        let has_received_all = queue.senders == 0 && queue.items.is_empty();
        drop(queue);
        // Otherwise a send may come before this drop, or after it.
        if !has_received_all {
            let _order = self.0.order.lock().unwrap();
            self.0.queue().has_receiver = false;
        }
        // An item may own a sender, so it is dropped without the lock.
        let _unread = std::mem::take(&mut self.0.queue().items);
    }
}

impl<T> Receiver<T> {
    /// Waits for an item. Fails if none is left, and all senders are gone.
    pub fn recv(&self) -> Result<T, RecvError> {
        loop {
            let mut queue = self.0.queue();
            if !queue.items.is_empty() || queue.senders == 0 {
                return queue.items.pop_front().ok_or(RecvError);
            }
            queue.parked = Some(thread::current());
            drop(queue);
            thread::park();
        }
    }

    /// Receives until the channel closes.
    pub fn iter(&self) -> Iter<&Self> {
        Iter(self)
    }
}

/// The items of a receiver, which it owns or borrows.
pub struct Iter<R>(R);

impl<T> Iterator for Iter<Receiver<T>> {
    type Item = T;
    fn next(&mut self) -> Option<T> {
        self.0.recv().ok()
    }
}

impl<T> Iterator for Iter<&Receiver<T>> {
    type Item = T;
    fn next(&mut self) -> Option<T> {
        self.0.recv().ok()
    }
}

impl<T> IntoIterator for Receiver<T> {
    type Item = T;
    type IntoIter = Iter<Self>;
    fn into_iter(self) -> Iter<Self> {
        Iter(self)
    }
}

impl<T> IntoIterator for &Receiver<T> {
    type Item = T;
    type IntoIter = Iter<Self>;
    fn into_iter(self) -> Iter<Self> {
        self.iter()
    }
}

#[test]
fn behaves_like_std() {
    use std::collections::BTreeSet;

    use loom::thread::spawn;

    /// The results of all executions, whatever limits the variables of loom set.
    fn results<R: Ord + Send + 'static>(model: fn() -> R) -> Vec<R> {
        let (sender, results) = std::sync::mpsc::channel();
        let mut search = loom::model::Builder::new();
        (search.preemption_bound, search.max_permutations) = (None, None);
        search.check(move || sender.send(model()).unwrap());
        Vec::from_iter(BTreeSet::from_iter(results.try_iter()))
    }

    let orders = results(|| {
        let (first, receiver) = channel();
        let second = first.clone();
        spawn(move || [1, 2].map(|item| first.send(item).unwrap()));
        spawn(move || second.send(3).unwrap());
        Vec::from_iter(receiver)
    });
    assert_eq!(orders, [[1, 2, 3], [1, 3, 2], [3, 1, 2]]);

    let late_sends = results(|| {
        let (sender, receiver) = channel();
        let late = spawn(move || sender.send(1).map_err(|SendError(item)| item));
        drop(receiver);
        late.join().unwrap()
    });
    assert_eq!(late_sends, [Ok(()), Err(1)]);

    // The last sender wakes the receiver without a send.
    let closed = results(|| {
        let (sender, receiver) = channel::<()>();
        spawn(move || drop(sender));
        receiver.recv().is_err()
    });
    assert_eq!(closed, [true]);

    // A send wakes the receiver while the channel stays open, and an item outlasts its sender.
    results(|| {
        let (sender, receiver) = channel();
        let same = sender.clone();
        let other = spawn(move || same.send(1).unwrap());
        assert_eq!(receiver.iter().next(), Some(1));
        other.join().unwrap();
        sender.send(2).unwrap();
        drop(sender);
        assert_eq!(receiver.recv(), Ok(2));
        assert_eq!(receiver.recv(), Err(RecvError));
    });
}
