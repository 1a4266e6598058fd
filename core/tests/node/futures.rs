//! The calls for async code. Each future ends with its event, which wakes its task, and a stopping
//! node ends all of them.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll, Wake, Waker};

use biglock::raft::{Body, Change, ChangeRefused};
use biglock::{
    ChangeError, MemoryStorage, NodeId, Outside, Position, ReadError, Stopped, Term, TransferError,
    Undecided,
};

use crate::harness::{TIMEOUT, add_learner, bench, ends, heartbeat, leader_of_three, matched};

/// A task that waits for a future, without an executor.
struct Task<T> {
    future: Pin<Box<dyn Future<Output = T> + Send>>,
    waker: Waker,
    woken: Receiver<()>,
}

struct Bell(Sender<()>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        let _ = self.0.send(());
    }
}

impl<T> Task<T> {
    /// A task whose future has not ended at its first poll.
    fn waiting(future: impl Future<Output = T> + Send + 'static) -> Task<T> {
        let (bell, woken) = channel();
        let mut task = Task {
            future: Box::pin(future),
            waker: Arc::new(Bell(bell)).into(),
            woken,
        };
        assert!(task.poll().is_pending());
        task
    }

    fn poll(&mut self) -> Poll<T> {
        let mut context = Context::from_waker(&self.waker);
        self.future.as_mut().poll(&mut context)
    }

    fn is_woken(&self) -> bool {
        self.woken.try_recv().is_ok()
    }

    /// Polls whenever the task is woken, until the future ends.
    fn result(mut self) -> T {
        loop {
            let woken = self.woken.recv_timeout(TIMEOUT);
            woken.expect("the task is woken");
            if let Poll::Ready(result) = self.poll() {
                return result;
            }
        }
    }
}

/// The result of a future that has already ended.
fn ended<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the future has not ended"),
    }
}

#[test]
fn a_proposal_and_a_wait_for_its_index() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let applied = Task::waiting(bench.node.wait_for_applied_async(2));
    let proposal = Task::waiting(bench.node.propose(b"x".as_slice()).unwrap());
    let later = Task::waiting(bench.node.wait_for_applied_async(3));
    bench.deliver(2, 1, matched(2));
    assert!(proposal.result().is_ok());
    applied.result().unwrap();
    assert!(!later.is_woken());
    ended(bench.node.wait_for_applied_async(2)).unwrap();
    bench.node.wait_for_applied(2, TIMEOUT).unwrap();
}

#[test]
fn a_read() {
    let bench = bench(3);
    bench.deliver(2, 1, heartbeat());
    let read = Task::waiting(bench.node.read_barrier_async());
    let asked = loop {
        if let Body::ReadIndex { read } = bench.next_sent().body {
            break read;
        }
    };
    let (read_number, index) = (asked, Some(0));
    let answer = Body::ReadIndexReply {
        read: read_number,
        index,
    };
    bench.deliver(2, 1, answer);
    read.result().unwrap();
}

#[test]
fn a_change_of_the_leadership() {
    let bench = bench(3);
    let first = Task::waiting(bench.node.wait_for_leader_async());
    bench.deliver(2, 1, heartbeat());
    let first = first.result().unwrap();
    assert_eq!((first.term, first.leader), (Term(1), Some(NodeId(2))));
    assert_eq!(ended(bench.node.wait_for_leader_async()).unwrap(), first);
    let second = Task::waiting(bench.node.wait_for_change_async(first));
    bench.deliver(2, 1, heartbeat());
    assert!(!second.is_woken(), "nothing has changed");
    bench.deliver(3, 2, heartbeat());
    assert_eq!(second.result().unwrap().leader, Some(NodeId(3)));
}

#[test]
fn a_future_does_nothing_until_it_is_polled() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let before = bench.node.status();
    drop(bench.node.change_members_async(&add_learner(4)));
    drop(bench.node.force_transfer_leadership_async(3));
    let after = bench.node.status();
    assert_eq!(
        (after.last_log, after.transferring_to),
        (before.last_log, None)
    );
}

#[test]
fn a_snapshot() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let taken = bench.node.snapshot_async();
    let taken = ends("a snapshot", move || block_on(taken)).unwrap();
    let first = Position {
        index: 1,
        term: Term(1),
    };
    assert_eq!(taken, first);
}

/// A thread as the simplest executor.
fn block_on<T: 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    let (bell, woken) = channel();
    let _ = bell.send(());
    let waker = Arc::new(Bell(bell)).into();
    let task = Task {
        future: Box::pin(future),
        waker,
        woken,
    };
    task.result()
}

#[test]
fn a_transfer_that_succeeds_and_one_that_is_given_up() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let transfer = Task::waiting(bench.node.transfer_leadership_async(3));
    bench.tick(590);
    bench.tick(620);
    let failed = transfer.result();
    assert!(
        matches!(failed, Err(TransferError::Failed(seen)) if seen.leader == Some(NodeId(1))),
        "{failed:?}"
    );
    let refused = ended(bench.node.transfer_leadership_async(3));
    assert!(
        matches!(refused, Err(TransferError::Refused(why)) if why.to_string().contains("reply"))
    );
    let transfer = Task::waiting(bench.node.force_transfer_leadership_async(3));
    bench.deliver(3, 2, heartbeat());
    assert_eq!(transfer.result().unwrap().leader, Some(NodeId(3)));
    let refused = ended(bench.node.transfer_leadership_async(2));
    assert!(matches!(refused, Err(TransferError::Refused(_))));
}

#[test]
fn a_learner_that_becomes_a_voter_when_it_has_caught_up() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let added = Task::waiting(bench.node.change_members_async(&add_learner(4)));
    bench.deliver(2, 1, matched(2));
    added.result().unwrap();
    let promote = Change::Promote(NodeId(4));
    let mut promoted = Task::waiting(bench.node.change_members_async(&promote));
    assert_eq!(bench.node.status().last_log.index, 2);
    bench.deliver(4, 1, matched(2));
    assert!(promoted.is_woken() && promoted.poll().is_pending());
    assert_eq!(
        bench.node.status().last_log.index,
        3,
        "the change has begun"
    );
    for id in [2, 3] {
        bench.deliver(id, 1, matched(3));
    }
    promoted.result().unwrap();

    // One that does not catch up is refused by the clock.
    let added = Task::waiting(bench.node.change_members_async(&add_learner(5)));
    for id in [2, 3, 4] {
        bench.deliver(id, 1, matched(4));
    }
    added.result().unwrap();
    let promoted = bench.node.change_members_async(&Change::Promote(NodeId(5)));
    let promoted = Task::waiting(promoted);
    bench.tick(1200);
    let refused = promoted.result();
    assert!(
        matches!(
            refused,
            Err(ChangeError::Refused(ChangeRefused::CatchingUp { .. }))
        ),
        "{refused:?}"
    );
}

#[test]
fn a_stopping_node_ends_every_future() {
    let bench = leader_of_three(MemoryStorage::new(), ());
    let node = &bench.node;
    let led = node.leadership();
    let proposal = Task::waiting(node.propose(b"x".as_slice()).unwrap());
    let read = Task::waiting(node.read_barrier_async());
    let change = Task::waiting(node.wait_for_change_async(led));
    let applied = Task::waiting(node.wait_for_applied_async(9));
    let stopped = Task::waiting(node.wait_until_stopped_async());
    let transfer = Task::waiting(node.transfer_leadership_async(3));
    bench.shut_down();
    assert!(matches!(proposal.result(), Err(Undecided::Stopped(_))));
    assert!(matches!(read.result(), Err(ReadError::Stopped(_))));
    assert!(matches!(change.result(), Err(Stopped::Shutdown)));
    assert!(matches!(applied.result(), Err(Stopped::Shutdown)));
    assert!(matches!(stopped.result(), Stopped::Shutdown));
    assert!(matches!(transfer.result(), Err(TransferError::Stopped(_))));
    // And each call after that.
    let node = &bench.node;
    assert!(ended(node.read_barrier_async()).is_err());
    assert!(ended(node.snapshot_async()).is_err());
    assert!(ended(node.wait_for_leader_async()).is_err());
    assert!(ended(node.change_members_async(&add_learner(4))).is_err());
    assert!(ended(node.change_members_async(&Change::Promote(NodeId(4)))).is_err());
}

/// A program may often give up a wait for something that never happens.
#[test]
fn dropped_futures_do_not_accumulate() {
    let bench = bench(3);
    let waiting = || {
        let monitor = bench.node.internals().monitor();
        monitor.enter(&mut Outside::claim("test"), "count", |state| {
            state.waiting_callers()
        })
    };
    let kept = Task::waiting(bench.node.wait_for_applied_async(1));
    for _ in 0..1000 {
        drop(bench.node.wait_for_leader_async().started());
        drop(bench.node.wait_for_applied_async(7).started());
    }
    assert!((1..200).contains(&waiting()), "{}", waiting());
    assert!(!kept.is_woken());
    bench.shut_down();
    assert!(kept.result().is_err());
}
