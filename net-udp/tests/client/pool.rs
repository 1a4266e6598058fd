//! A few clients that work for many tasks.

use std::net::UdpSocket;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use biglock::NodeId;
use biglock_udp::{ClientConfig, ClientError, ClientPool, KvClient, LastResponse, PoolCall};

use crate::cluster::Cluster;
use crate::common::TIMEOUT;

struct Bell(SyncSender<()>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        let _ = self.0.try_send(());
    }
}

/// A thread as the simplest executor.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let (bell, rings) = sync_channel(1);
    let waker = Arc::new(Bell(bell)).into();
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return result;
        }
        rings.recv_timeout(TIMEOUT).expect("the task is woken");
    }
}

#[test]
fn four_clients_serve_two_hundred_calls_at_once() {
    let cluster = Cluster::start(3);
    // The timeout of the last call includes all others. `block_on` still notices a hang of each.
    let mut config = cluster.config();
    (config.timeout, config.patience) = (50 * TIMEOUT, 100 * TIMEOUT);
    let clients = (0..4).map(|_| KvClient::connect(config.clone()));
    let pool = ClientPool::start(clients).unwrap();
    let appends: Vec<_> = (0..200)
        .map(|_| pool.run(|client| client.append("visits", "x")))
        .collect();
    let pool_too = pool.clone();
    drop(pool);
    for append in appends {
        block_on(append).unwrap();
    }
    let visits = block_on(pool_too.run(|client| client.get("visits")));
    assert_eq!(
        visits.unwrap().unwrap().len(),
        200,
        "each one runs exactly once"
    );
}

#[test]
fn a_panic_fails_only_its_own_call() {
    let cluster = Cluster::start(1);
    let pool = ClientPool::start([KvClient::connect(cluster.config())]).unwrap();
    for round in 1..=3 {
        let failing = pool.run(|client| {
            client.append("word", "a").unwrap();
            panic!("a fault of the user");
        });
        let next = pool.run(|client| client.append("word", "b").and_then(|_| client.get("word")));
        assert!(catch_unwind(AssertUnwindSafe(|| block_on(failing))).is_err());
        assert_eq!(block_on(next).unwrap().unwrap(), "ab".repeat(round));
    }
}

#[test]
fn a_result_that_panics_when_it_is_dropped_costs_no_client() {
    struct Fragile;

    impl Drop for Fragile {
        fn drop(&mut self) {
            panic!("a fault of the user");
        }
    }

    let (pool, (release, released)) = (ClientPool::start([Ok(7)]).unwrap(), sync_channel(1));
    drop(pool.run(move |_| released.recv_timeout(TIMEOUT).map(|()| Fragile)));
    release.send(()).unwrap();
    assert_eq!(block_on(pool.run(|client| *client)), 7);
}

/// Drops a call as a timeout does.
fn give_up(call: PoolCall<()>) {
    let _ = pin!(call).poll(&mut Context::from_waker(Waker::noop()));
}

#[test]
fn a_dropped_call_is_cancelled_only_if_it_was_polled_and_has_not_begun() {
    for follows_a_panic in [false, true] {
        let pool = ClientPool::start([Ok(Vec::new())]).unwrap();
        if follows_a_panic {
            let call = pool.run(|_| panic!("a fault of the user"));
            assert!(catch_unwind(AssertUnwindSafe(|| block_on(call))).is_err());
        }
        let (release, released) = sync_channel(1);
        give_up(pool.run(move |ran| ran.extend(released.recv_timeout(TIMEOUT))));
        give_up(pool.run(|ran| ran.push("polled")));
        drop(pool.run(|ran| ran.push("not polled")));
        let last = pool.run(|ran| ran.clone());
        release.send("begun").unwrap();
        assert_eq!(block_on(last), ["begun", "not polled"]);
    }
}

#[test]
fn after_its_timeout_in_the_queue_only_a_dropped_call_is_sent() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let connect = |millis| {
        let mut config = ClientConfig::new(1, [(NodeId(1), silent.local_addr().unwrap())]);
        config.timeout = Duration::from_millis(millis);
        KvClient::connect(config)
    };
    let heard = |client: &mut KvClient| match client.get("key") {
        Err(ClientError::TimedOut { heard, .. }) => heard,
        other => panic!("{other:?}"),
    };
    let pool = ClientPool::start([connect(300)]).unwrap();
    let ((release, released), (report, reported)) = (sync_channel(1), sync_channel(1));
    drop(pool.run(move |_| released.recv_timeout(TIMEOUT)));
    let awaited = pool.run(heard);
    drop(pool.run(move |client| report.send(heard(client))));
    heard(&mut connect(300).unwrap());
    release.send(()).unwrap();
    assert_eq!(block_on(awaited), LastResponse::NotSent);
    assert_eq!(reported.recv_timeout(TIMEOUT), Ok(LastResponse::Nothing));
}

#[test]
fn the_wait_for_a_client_counts_for_the_timeout() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut config = ClientConfig::new(1, [(NodeId(1), silent.local_addr().unwrap())]);
    config.timeout = Duration::from_millis(20);
    let pool = ClientPool::start([KvClient::connect(config)]).unwrap();
    let (release, released) = sync_channel(1);
    // Only the first request of a closure has waited, so the second one takes a whole timeout.
    let first = pool.run(move |client| {
        released.recv_timeout(TIMEOUT).unwrap();
        [(); 2].map(|()| client.get("key").unwrap_err())
    });
    let queued = pool.run(|client| client.put("key", "value").unwrap_err());
    release.send(()).unwrap();
    let is_unsent = |error: &ClientError| {
        matches!(
            error,
            ClientError::TimedOut {
                heard: LastResponse::NotSent,
                ..
            }
        )
    };
    assert!(!is_unsent(&block_on(first)[1]));
    let error = block_on(queued);
    assert!(is_unsent(&error) && !error.may_have_run(), "{error}");
    let text = "too little was left of the timeout of 20ms: earlier requests";
    assert!(error.to_string().starts_with(text), "{error}");
}

#[test]
fn a_pool_reports_a_client_that_cannot_start() {
    let cluster = Cluster::start(1);
    let mut config = cluster.config();
    config.servers.clear();
    let pool = ClientPool::start([KvClient::connect(config)]);
    assert!(matches!(pool, Err(ClientError::Config(_))), "{pool:?}");
}
