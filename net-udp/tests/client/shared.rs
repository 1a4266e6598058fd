//! One client for many threads and tasks, with real nodes. The scenarios in `verify/site` have
//! the cases that need control over time.

use std::net::UdpSocket;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::pin;
use std::sync::{Arc, Barrier};
use std::task::{Context, Wake};
use std::thread;
use std::time::Duration;

use biglock::NodeId;
use biglock_doubles::started;
use biglock_udp::{Client, ClientError, ClientFuture, KvClient, Swapped, TypedClient};

use crate::bytes;
use crate::cluster::Cluster;
use crate::common::{TIMEOUT, client_config};
use crate::executor::block_on;

fn await_all<T: Unpin>(futures: impl IntoIterator<Item = ClientFuture<T>>) -> Vec<T> {
    let all = Vec::from_iter(futures.into_iter().map(started));
    (all.into_iter().map(|it| block_on(it).unwrap())).collect()
}

/// A client whose only server never answers.
fn unanswered_client() -> (KvClient, UdpSocket) {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut config = client_config(1, [(NodeId(1), silent.local_addr().unwrap())]);
    (config.timeout, config.patience) = (100 * TIMEOUT, 200 * TIMEOUT);
    (KvClient::connect(config).unwrap(), silent)
}

#[test]
fn clients_and_their_futures_can_be_shared_and_moved() {
    fn is_shareable<T: Clone + Send + Sync + UnwindSafe + RefUnwindSafe + 'static>() {}
    is_shareable::<Client>();
    is_shareable::<KvClient>();
    is_shareable::<TypedClient<std::rc::Rc<()>>>();

    fn is_future<T: Future + Send + Sync + Unpin + 'static>() {}
    is_future::<ClientFuture<std::rc::Rc<()>>>();

    let cluster = Cluster::start(1);
    let put = cluster.client().put_async("a", "1");
    let awaits = thread::Builder::new().spawn(|| block_on(put));
    awaits.unwrap().join().unwrap().unwrap();
    assert_eq!(cluster.client().get("a").unwrap(), Some(bytes("1")));
}

#[test]
fn each_operation_has_an_async_form() {
    let cluster = Cluster::start(1);
    let client = cluster.client();
    block_on(client.put_async("a", "1")).unwrap();
    block_on(client.append_async("a", "2")).unwrap();
    let swap = |expected| block_on(client.compare_and_swap_async("a", expected, "3")).unwrap();
    assert_eq!(swap(None), Swapped::Found(Some(bytes("12"))));
    assert_eq!(swap(Some(bytes("12"))), Swapped::Done);
    assert_eq!(block_on(client.get_async("a")).unwrap(), Some(bytes("3")));
    let keys = || block_on(client.keys_async("", None, 9)).unwrap().keys;
    assert_eq!(keys(), ["a"]);
    block_on(client.delete_async("a")).unwrap();
    assert!(keys().is_empty());
    block_on(client.close_async()).unwrap();
}

#[test]
fn values_of_all_sizes_reach_their_own_callers() {
    let cluster = Cluster::start(1);
    let client = cluster.client();
    let sizes = [0, 1, 1000, 16_000, 17_000, 50_000, 300_000];
    let value = |number: usize| vec![number as u8; sizes[number % sizes.len()]];
    let key = |number: usize| number.to_string();
    await_all((0..140).map(|it| client.put_async(key(it), value(it))));
    let values = await_all((0..140).map(|it| client.get_async(key(it))));
    // A failed comparison is a small command with a reply of any size.
    let swaps = await_all((0..140).map(|it| client.compare_and_swap_async(key(it), None, "")));
    for (number, (got, swapped)) in values.into_iter().zip(swaps).enumerate() {
        assert!(got.as_deref() == Some(&value(number)), "{number}");
        assert!(swapped == Swapped::Found(got), "{number}");
    }
}

#[test]
fn five_thousand_blocked_threads_each_get_their_own_reply() {
    const THREADS: usize = 5000;
    let cluster = Cluster::start(1);
    let (client, start) = (
        cluster.client().with_timeout(5 * TIMEOUT),
        Barrier::new(THREADS),
    );
    thread::scope(|scope| {
        for number in 0..THREADS {
            let (client, start, text) = (&client, &start, number.to_string());
            let call = move || {
                start.wait();
                client.append(&text, bytes(&text)).unwrap();
                assert_eq!(client.get(&text).unwrap(), Some(bytes(&text)));
            };
            let thread = thread::Builder::new().stack_size(256 << 10);
            thread.spawn_scoped(scope, call).unwrap();
        }
    });
}

/// Each waker enters the client's lock, so it would deadlock if it ran under that lock.
#[test]
fn a_reply_wakes_its_own_task_once_and_outside_the_lock() {
    struct Task(usize, KvClient, crossbeam_channel::Sender<usize>);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            drop(started(self.1.get_async("any")));
            self.2.send(self.0).unwrap();
            assert!(
                !self.0.is_multiple_of(100),
                "a fault of the user's executor"
            );
        }
    }

    let cluster = Cluster::start(1);
    let (client, (wakes, woken)) = (cluster.client(), crossbeam_channel::unbounded());
    let mut pending = Vec::new();
    for number in 0..300 {
        let mut put = client.put_async("key", "value");
        let waker = Arc::new(Task(number, client.clone(), wakes.clone())).into();
        if pin!(&mut put)
            .poll(&mut Context::from_waker(&waker))
            .is_pending()
        {
            pending.push((number, put));
        }
    }
    client.close().unwrap();
    let mut woken = Vec::from_iter(woken.try_iter());
    woken.sort_unstable();
    assert_eq!(
        woken,
        Vec::from_iter(pending.iter().map(|(number, _)| *number))
    );
    await_all(pending.into_iter().map(|(_, put)| put));
}

#[test]
fn a_future_that_is_never_polled_does_nothing() {
    let cluster = Cluster::start(1);
    let client = cluster.client();
    client.put("a", "1").unwrap();
    drop((client.delete_async("a"), client.close_async()));
    assert_eq!(client.get("a").unwrap(), Some(bytes("1")));
    let late = client.delete_async("a");
    client.close().unwrap();
    assert!(matches!(block_on(late), Err(ClientError::Closed)));
    assert!(cluster.nodes[&1].store.get("a").is_some());
}

#[test]
fn close_waits_for_calls_that_nobody_awaits_and_refuses_later_ones() {
    let cluster = Cluster::start(1);
    let client = cluster.client();
    let clone = client.clone();
    (0..500).for_each(|_| client.append_async("visits", "x").detach());
    client.close().unwrap();
    assert_eq!(cluster.nodes[&1].store.get("visits").unwrap().len(), 500);
    let errors = [
        clone.put("a", "1").unwrap_err(),
        block_on(clone.get_async("a")).unwrap_err(),
        clone.client().members().unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(error, ClientError::Closed) && !error.may_have_run());
    }
    clone.close().unwrap();
}

/// Each call has a timeout of its own, so waiting for them in turn would take over half an hour.
#[test]
fn close_gives_up_unawaited_calls_if_the_cluster_does_not_answer() {
    let (client, _silent) = unanswered_client();
    let client = client.with_timeout(Duration::from_millis(200));
    (0..10_000).for_each(|_| client.put_async("a", "1").detach());
    let error = block_on(client.close_async()).unwrap_err();
    assert!(matches!(
        error,
        ClientError::DetachedFailed { count: 10_000, .. }
    ));
    assert!(error.to_string().contains("no node responded"), "{error}");
}

#[test]
fn a_clone_has_its_own_timeout() {
    let (client, _silent) = unanswered_client();
    let patient = started(client.put_async("a", "1"));
    let hasty = client.with_timeout(Duration::from_millis(20));
    let errors = [
        hasty.put("a", "2").unwrap_err(),
        block_on(hasty.get_async("a")).unwrap_err(),
        hasty.client().members().unwrap_err(),
    ];
    for error in errors {
        assert!(error.to_string().contains(" 20ms"), "{error}");
        assert!(!error.may_have_run(), "{error}");
    }
    drop(patient);
}

#[test]
fn queued_calls_take_bounded_memory_and_further_ones_are_refused() {
    let (client, _silent) = unanswered_client();
    // No thread takes the calls, so all of the client's allocations are counted here.
    let _threads = client.client().manual_threads();
    let mut calls = Vec::with_capacity(40_000);
    let heap = allocation_counter::measure(|| {
        (0..40_000).for_each(|_| calls.push(started(client.client().call_async(vec![0; 10_000]))));
    });
    assert!(heap.bytes_max < 256 << 20, "{}", heap.bytes_max);
    let error = block_on(calls.pop().unwrap()).unwrap_err();
    assert!(matches!(error, ClientError::QueueFull) && !error.may_have_run());
}
