//! Watches on clusters of several nodes, in real time.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use biglock::{Change, NodeId};
use biglock_doubles::started;
use biglock_udp::{ClientError, Keys, KvClient};

use super::partition::Partitioned;
use super::{FOREVER, KeyWatch, Next, Waiter};
use crate::cluster::Cluster;
use crate::executor::block_on;

fn watch_of(client: &KvClient, key: &str) -> KeyWatch {
    let mut watch = client.watch(key);
    assert_eq!(watch.next(Duration::ZERO).unwrap(), Some(None));
    watch
}

#[test]
fn a_watch_moves_on_if_its_node_is_dead_cut_off_or_removed() {
    for fault in ["dead", "cut off", "removed"] {
        let mut network = Partitioned::start(|_| ());
        let cluster = &mut network.cluster;
        let victim = cluster.leader() % 3 + 1;
        let (reader, writer) = (cluster.client_of([victim]), cluster.client());
        reader.client().members().unwrap();
        let waiter = Waiter::start(watch_of(&reader, "a"), FOREVER);
        match fault {
            "dead" => cluster.stop(victim),
            "cut off" => network.isolate(Some(victim)),
            _ => {
                let removal = Change::Remove(NodeId(victim));
                writer.client().force_change_members(removal).unwrap();
            }
        }
        writer.put("a", fault).unwrap();
        waiter.expect(fault);
    }
}

#[test]
fn a_watch_fails_without_a_majority() {
    let mut cluster = Cluster::start(3);
    let client = cluster.client().with_timeout(Duration::from_secs(1));
    let mut watch = client.watch("a");
    // The election, or a busy machine, may take longer than this timeout.
    assert!((0..100).any(|_| watch.next(Duration::ZERO).is_ok()));
    let waiter = Waiter::start(watch, FOREVER);
    (1..=2).for_each(|id| cluster.stop(id));
    let (mut watch, next) = waiter.end();
    // A short wait fails too, instead of claiming that nothing has changed.
    for next in [next, watch.next(Duration::ZERO)] {
        let error = next.unwrap_err();
        assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
        assert!(!error.may_have_run());
    }
}

/// A follower learns of the commit only with the next heartbeat, but its read barrier asks at once.
#[test]
fn every_node_answers_with_the_latest_write() {
    let keys = Keys::new(["the-key-of-the-tests-of-the-watches"]).unwrap();
    let cluster = Cluster::start_with_keys(3, &keys);
    let writer = cluster.client();
    let mut watches = [1, 2, 3].map(|id| watch_of(&cluster.client_of([id]), "a"));
    for value in (0..50).map(|number| number.to_string()) {
        writer.put("a", value.clone()).unwrap();
        for watch in &mut watches {
            let next = watch.next(Duration::ZERO).unwrap();
            assert_eq!(next, Some(Some(value.clone().into())));
        }
    }
}

/// Starts the next wait of each watch, without blocking.
fn start_waits(watches: &mut [KeyWatch]) -> Vec<Pin<Box<dyn Future<Output = Next> + '_>>> {
    let mut waits: Vec<Pin<Box<dyn Future<Output = Next>>>> = Vec::new();
    for watch in watches {
        let mut wait = Box::pin(watch.next_async(FOREVER));
        waits.push(
            match wait.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(next) => Box::pin(async { next }),
                Poll::Pending => wait,
            },
        );
    }
    waits
}

#[test]
fn one_thread_awaits_thousands_of_watches() {
    let cluster = Cluster::start(3);
    let client = cluster.client();
    let keys = Vec::from_iter((0..3000).map(|number| (number / 2).to_string()));
    let mut watches = Vec::from_iter(keys.iter().map(|key| client.watch(key)));
    let first = start_waits(&mut watches).into_iter().map(block_on);
    assert!(first.map(Result::unwrap).all(|answer| answer == Some(None)));
    let waits = start_waits(&mut watches);
    let puts = Vec::from_iter(
        keys.iter()
            .map(|key| started(client.put_async(key, key.clone()))),
    );
    puts.into_iter().for_each(|put| block_on(put).unwrap());
    for (key, wait) in keys.iter().zip(waits) {
        assert_eq!(block_on(wait).unwrap(), Some(Some(key.clone().into())));
    }
}

#[test]
fn a_large_query_is_polled_as_a_plain_read() {
    let cluster = Cluster::start(1);
    let (client, key) = (cluster.client(), "k".repeat(100_000));
    let mut watch = watch_of(&client, &key);
    assert_eq!(watch.next(Duration::from_millis(1)).unwrap(), None);
    let waiter = Waiter::start(watch, FOREVER);
    client.put(&key, "1").unwrap();
    waiter.expect("1");
}
