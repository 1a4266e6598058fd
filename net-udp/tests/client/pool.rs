//! A few clients that work for many tasks.

use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::task::{Context, Poll, Wake};

use biglock_udp::{ClientError, ClientPool, KvClient};

use crate::cluster::Cluster;
use crate::common::TIMEOUT;

struct Bell(SyncSender<()>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        let _ = self.0.try_send(());
    }
}

/// A thread as the simplest executor.
fn block_on<T>(future: impl Future<Output = T>) -> T {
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
    let clients = (0..4).map(|_| KvClient::connect(cluster.config()));
    let pool = ClientPool::start(clients).unwrap();
    let appends: Vec<_> = (0..200)
        .map(|_| pool.run(|client| client.append("visits", "x")))
        .collect();
    // A dropped future does not cancel its call.
    let pool_too = pool.clone();
    drop(pool);
    drop(pool_too.run(|client| client.append("visits", "x")));
    for append in appends {
        block_on(append).unwrap();
    }
    // The calls may overtake each other, so the last one may still run.
    let length = || {
        let read = pool_too.run(|client| client.get("visits"));
        block_on(read).unwrap().map_or(0, |value| value.len())
    };
    let reached = (0..10_000).map(|_| length()).find(|length| *length > 200);
    assert_eq!(reached, Some(201), "each one runs exactly once");
}

#[test]
fn a_pool_reports_a_client_that_cannot_start() {
    let cluster = Cluster::start(1);
    let mut config = cluster.config();
    config.servers.clear();
    let pool = ClientPool::start([KvClient::connect(config)]);
    assert!(matches!(pool, Err(ClientError::Config(_))), "{pool:?}");
}
