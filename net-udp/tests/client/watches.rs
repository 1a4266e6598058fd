//! Watches. In this file, the clocks of the client and of its one node advance only when a test
//! says so. `failures` has clusters in real time, and `node` talks to a node in single datagrams.

mod failures;
mod node;
mod partition;
mod tap;

use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use biglock::kv::Command;
use biglock::{Clock, typed};
use biglock_doubles::manual_time;
use biglock_udp::codec::SAFE_DATAGRAM;
use biglock_udp::{ClientError, KvClient, TypedClient, Watch};
use bytes::Bytes;

use crate::cluster::Cluster;
use crate::common::TIMEOUT;
use crate::executor::block_on;
use tap::{Tap, pass};

const SECOND: Duration = Duration::from_secs(1);
const FOREVER: Duration = Duration::MAX;

type KeyWatch = Watch<Option<Bytes>>;
type Next = Result<Option<Option<Bytes>>, ClientError>;

/// A call of `next` on another thread.
struct Waiter(Receiver<(KeyWatch, Next)>);

impl Waiter {
    fn start(mut watch: KeyWatch, timeout: Duration) -> Waiter {
        let (report, result) = channel();
        let wait = move || {
            let next = watch.next(timeout);
            drop(report.send((watch, next)));
        };
        std::thread::Builder::new().spawn(wait).unwrap();
        Waiter(result)
    }

    #[track_caller]
    fn end(self) -> (KeyWatch, Next) {
        self.0.recv_timeout(TIMEOUT).expect("the wait ends")
    }

    #[track_caller]
    fn expect(self, value: impl Into<Bytes>) -> KeyWatch {
        let (watch, next) = self.end();
        assert!(next.unwrap() == Some(Some(value.into())), "another value");
        watch
    }

    #[track_caller]
    fn assert_waits(&self) {
        assert!(self.0.try_recv().is_err(), "the wait has ended");
    }
}

struct Scene {
    cluster: Cluster,
    tap: Arc<Tap>,
    client: KvClient,
}

impl Scene {
    fn new() -> Scene {
        let cluster = Cluster::start_with(1, SAFE_DATAGRAM, |it| it.clock = Clock::manual());
        manual_time::tick(&cluster.nodes[&1].node, 1000);
        let (tap, client) = Tap::client(cluster.config());
        Scene {
            cluster,
            tap,
            client,
        }
    }

    /// Sets a key, and waits until the node has sent its notices.
    fn put(&self, key: &str, value: impl Into<Bytes>) {
        let node = &self.cluster.nodes[&1].node;
        let proposal = node.propose(Command::put(key, value)).unwrap();
        proposal.wait().unwrap();
        manual_time::settle(node);
    }

    /// A watch that has returned its first answer.
    fn watch(&self, key: &str) -> KeyWatch {
        let mut watch = self.client.watch(key);
        assert!(watch.next(Duration::ZERO).unwrap().is_some());
        watch
    }

    /// Starts the client's first wait, and lets its two polls pass. The second poll comes when the
    /// node has learned the listener's address.
    fn first_wait(&self, watch: KeyWatch, timeout: Duration) -> Waiter {
        let waiter = Waiter::start(watch, timeout);
        self.tap.wait_until(|it| it.unchanged == 2);
        waiter
    }
}

#[test]
fn a_watch_returns_the_current_value_and_then_each_other_one() {
    let scene = Scene::new();
    let mut watch = scene.client.watch("a");
    let mut check = || watch.next(Duration::ZERO).unwrap();
    assert_eq!([check(), check()], [Some(None), None]);
    scene.put("a", "skipped");
    scene.put("a", "1");
    assert_eq!([check(), check()], [Some(Some("1".into())), None]);
    scene.put("a", "undone");
    scene.put("a", "1");
    assert_eq!(check(), None);
    scene.client.delete("a").unwrap();
    assert_eq!(check(), Some(None));
}

#[test]
fn only_a_change_of_its_answer_wakes_a_watch() {
    let scene = Scene::new();
    scene.put("a", "0");
    let waiter = scene.first_wait(scene.watch("a"), FOREVER);
    scene.put("b", "1");
    scene.put("a", "0");
    scene.put("a", "1");
    let watch = waiter.expect("1");
    let counts = |it: &tap::Traffic| (it.notices, it.polls);
    assert_eq!(counts(&scene.tap.traffic()), (1, 3));

    let waiter = Waiter::start(watch, FOREVER);
    scene.tap.wait_until(|it| it.unchanged == 3);
    scene.put("a", "2");
    waiter.expect("2");
}

#[test]
fn a_wait_polls_each_second_and_ends_at_its_timeout() {
    let scene = Scene::new();
    let waiter = scene.first_wait(scene.watch("a"), 2 * SECOND + SECOND / 2);
    for polls in [3, 4] {
        pass(&scene.client, SECOND);
        scene.tap.wait_until(|it| it.unchanged == polls);
    }
    waiter.assert_waits();
    pass(&scene.client, SECOND / 2);
    assert_eq!(waiter.end().1.unwrap(), None);
    assert_eq!(scene.tap.traffic().polls, 4);
}

#[test]
fn the_next_poll_repairs_a_lost_notice() {
    let scene = Scene::new();
    scene.tap.change(|it| it.drops_notices = true);
    let waiter = scene.first_wait(scene.watch("a"), FOREVER);
    scene.put("a", "1");
    scene.tap.wait_until(|it| it.notices == 1);
    waiter.assert_waits();
    pass(&scene.client, SECOND);
    waiter.expect("1");
}

#[test]
fn a_changed_nat_mapping_costs_at_most_a_second_and_notices_then_resume() {
    let scene = Scene::new();
    let waiter = scene.first_wait(scene.watch("a"), FOREVER);
    scene.tap.change(|it| it.mapping += 1);
    scene.put("a", "1");
    pass(&scene.client, SECOND);
    let waiter = Waiter::start(waiter.expect("1"), FOREVER);
    scene.tap.wait_until(|it| it.unchanged >= 3);
    scene.put("a", "2");
    waiter.expect("2");
}

#[test]
fn a_notice_that_overtakes_the_reply_causes_another_poll() {
    for is_duplicated in [false, true] {
        let scene = Scene::new();
        let waiter = scene.first_wait(scene.watch("a"), FOREVER);
        scene.put("a", "1");
        let watch = waiter.expect("1");
        (scene.tap).change(|it| (it.holds_replies, it.duplicates_notices) = (true, is_duplicated));
        let waiter = Waiter::start(watch, FOREVER);
        scene.tap.wait_until(|it| it.unchanged == 3);
        scene.put("a", "2");
        scene.tap.wait_until(|it| it.notices == 2);
        scene.tap.change(|it| it.holds_replies = false);
        waiter.expect("2");
        assert_eq!(scene.tap.traffic().polls, 5);
    }
}

#[test]
fn a_dropped_future_loses_no_change() {
    let scene = Scene::new();
    let (mut watch, context) = (scene.watch("a"), &mut Context::from_waker(Waker::noop()));
    {
        let mut future = pin!(watch.next_async(FOREVER));
        assert!(future.as_mut().poll(context).is_pending());
        scene.tap.wait_until(|it| it.unchanged == 2);
        scene.put("a", "1");
        // The client fetches the new value for a future that is never polled again.
        scene.tap.wait_until(|it| it.polls == 3);
    }
    let next = block_on(watch.next_async(FOREVER)).unwrap();
    assert_eq!(next, Some(Some("1".into())));
}

#[test]
fn a_large_answer_is_sent_only_when_it_has_changed() {
    const SIZE: usize = 20_000;
    let scene = Scene::new();
    scene.put("a", vec![1; SIZE]);
    let waiter = scene.first_wait(scene.watch("a"), FOREVER);
    scene.put("b", "1");
    pass(&scene.client, SECOND);
    scene.tap.wait_until(|it| it.unchanged == 3);
    assert_eq!(scene.tap.traffic().reads, 1);
    scene.put("a", vec![2; SIZE]);
    waiter.expect(vec![2; SIZE]);
    assert_eq!(scene.tap.traffic().reads, 2);
}

/// The queries are so large that each poll travels alone, and the test sends one at a time.
#[test]
fn a_routine_poll_does_not_overtake_a_queued_one() {
    let (scene, keys) = (Scene::new(), ["a", "b"].map(|key| key.repeat(20_000)));
    let [mut older, mut newer] = keys.each_ref().map(|key| scene.watch(key));
    let threads = scene.client.client().manual_threads();
    let context = &mut Context::from_waker(Waker::noop());
    let mut older = pin!(older.next_async(FOREVER));
    assert!(older.as_mut().poll(context).is_pending());
    threads.take_job().unwrap().run();
    scene.put(&keys[1], "1");
    let mut newer = pin!(newer.next_async(FOREVER));
    assert!(newer.as_mut().poll(context).is_pending());
    pass(&scene.client, SECOND);
    threads.take_job().unwrap().run();
    assert!(newer.poll(context).is_ready());
}

#[test]
fn closing_the_client_ends_a_wait() {
    let scene = Scene::new();
    let waiter = scene.first_wait(scene.watch("a"), FOREVER);
    scene.client.close().unwrap();
    let (mut watch, next) = waiter.end();
    for next in [next, watch.next(FOREVER)] {
        assert!(matches!(next, Err(ClientError::Closed)), "{next:?}");
    }
}

/// The test does the work of the client's threads, so no future lives to see a reply.
#[test]
fn a_watch_keeps_its_progress_if_each_future_is_dropped_after_one_poll() {
    let scene = Scene::new();
    let (threads, mut watch) = (
        scene.client.client().manual_threads(),
        scene.client.watch("a"),
    );
    let context = &mut Context::from_waker(Waker::noop());
    // On a busy machine, a reply can be too old to resume, so allow for several reads.
    let mut next = |timeout| {
        (0..100).find_map(|_| match pin!(watch.next_async(timeout)).poll(context) {
            Poll::Ready(next) => Some(next.unwrap()),
            Poll::Pending => {
                // The end of a wait needs no job.
                threads.take_job().into_iter().for_each(|job| job.run());
                None
            }
        })
    };
    for value in ["1", "2"] {
        scene.put("a", value);
        assert_eq!(next(SECOND), Some(Some(Some(value.into()))));
    }
    assert_eq!(next(Duration::ZERO), Some(None), "the wait ends");
}

#[test]
fn a_dropped_future_does_not_prolong_a_later_wait() {
    let scene = Scene::new();
    let (mut watch, context) = (scene.watch("a"), &mut Context::from_waker(Waker::noop()));
    assert!(pin!(watch.next_async(FOREVER)).poll(context).is_pending());
    assert_eq!(block_on(watch.next_async(Duration::ZERO)).unwrap(), None);
}

#[test]
fn after_an_undecodable_answer_a_watch_waits_for_another_one() {
    let scene = Scene::new();
    let client = TypedClient::<Count>::from(scene.client.client().clone());
    let (mut watch, context) = (client.watch(()), &mut Context::from_waker(Waker::noop()));
    for _ in 0..2 {
        watch.next(Duration::ZERO).unwrap_err();
    }
    let mut wait = pin!(watch.next_async(FOREVER));
    assert!(wait.as_mut().poll(context).is_pending());
    scene.tap.wait_until(|it| it.unchanged >= 2);
    assert!(wait.poll(context).is_pending());
}

/// A service that the key-value nodes do not run.
#[derive(serde::Serialize, serde::Deserialize)]
struct Count(u64);

impl typed::Command for Count {
    type Reply = ();
}

impl typed::State for Count {
    type Command = Count;

    fn apply(&mut self, _: biglock::Applied, _: Count) {}
}

impl typed::Queryable for Count {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// The client's clock stands still, so only a notice can cause the poll.
#[test]
fn a_new_leader_makes_the_watches_poll_at_once() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let (tap, client) = Tap::client(cluster.config());
    client.put("a", "0").unwrap();
    let mut watch = client.watch("a");
    watch.next(Duration::ZERO).unwrap();
    let waiter = Waiter::start(watch, FOREVER);
    tap.wait_until(|it| it.unchanged >= 2);
    cluster.stop(leader);
    cluster.client().put("a", "1").unwrap();
    waiter.expect("1");
}
