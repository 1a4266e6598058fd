//! Measures what idle watches cost the writers, and how soon a watch learns of a write. Three nodes
//! with keys and their two clients run in this process.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::channel;
use std::task::{Context, Waker};
use std::thread::{self, Builder};
use std::time::Duration;

use biglock::kv::KvStore;
use biglock::{Node, NodeId};
use biglock_benches::support::disk::memory_note;
use biglock_benches::support::load::{Load, Ticks};
use biglock_benches::support::nodes::{self, Store};
use biglock_benches::support::statistics::{Turns, median, p99};
use biglock_benches::support::stopwatch::{now, pause};
use biglock_benches::support::table::{Table, millis, number, ratio};
use biglock_benches::{has_flag, sample_count};
use biglock_udp::{ClientConfig, Keys, KvClient, UdpConfig, UdpTransport, Watch, kv_reader};
use bytes::Bytes;
use tempfile::TempDir;

const IDLE_WATCHES: usize = 10_000;

/// The length of a throughput sample. Each watch polls once in this time.
const SAMPLE: Duration = Duration::from_secs(1);

/// The number of samples with watches, and also without. On a virtual machine, single samples can
/// differ by a factor of two.
const TURNS: usize = 21;

/// The most keys that are written in the latency measurement. A thread waits for each.
const WRITTEN_KEYS: usize = 100;

struct Cluster {
    writer: KvClient,
    watcher: KvClient,
    _nodes: Vec<Node>,
    _dir: TempDir,
}

impl Cluster {
    fn start(store: Store, scratch: &Path) -> Cluster {
        let dir = tempfile::tempdir_in(scratch).expect("a directory");
        let keys = Some(Keys::generate().expect("a key"));
        let transports = [1, 2, 3].map(|id| {
            let mut config = UdpConfig::new(NodeId(id), 1, ([127, 0, 0, 1], 0).into());
            config.keys = keys.clone();
            UdpTransport::bind(config).expect("a socket")
        });
        let addresses = transports.iter().map(UdpTransport::local_addr);
        let addresses = BTreeMap::from_iter((1..).map(NodeId).zip(addresses));
        let start = |(node, transport): (usize, UdpTransport)| {
            let (state, config) = (KvStore::new(), nodes::long_timeouts(node, 3));
            let transport = transport.with_peers(addresses.clone());
            let transport = transport.with_reader(kv_reader(state.clone()));
            let storage = nodes::store(store, dir.path(), node);
            Node::start(config, storage, transport, state).expect("a node")
        };
        let nodes = Vec::from_iter(transports.into_iter().enumerate().map(start));
        let [writer, watcher] = [(); 2].map(|()| {
            let mut config = ClientConfig::new(1, addresses.clone());
            config.keys = keys.clone();
            let client = KvClient::connect(config).expect("a client");
            // After a write, the client sends its reads to the leader too.
            client.put("first", "").expect("a leader");
            client
        });
        Cluster {
            writer,
            watcher,
            _nodes: nodes,
            _dir: dir,
        }
    }

    /// A watch that has returned its first answer.
    fn watch(&self, key: String) -> Watch<Option<Bytes>> {
        let mut watch = self.watcher.watch(key);
        watch.next(Duration::ZERO).expect("an answer");
        watch
    }

    /// Runs `measure` while `count` watches wait for keys that nobody writes.
    fn with_idle_watches<T>(&self, count: usize, measure: impl FnOnce() -> T) -> T {
        let mut watches = Vec::from_iter((0..count).map(|key| self.watch(format!("idle/{key}"))));
        let waits = watches.iter_mut().map(|it| it.next_async(Duration::MAX));
        let mut waits = Vec::from_iter(waits.map(Box::pin));
        let mut assert_waiting = || {
            let context = &mut Context::from_waker(Waker::noop());
            let mut polls = waits.iter_mut().map(|wait| wait.as_mut().poll(context));
            assert!(
                polls.all(|poll| poll.is_pending()),
                "an idle watch has ended"
            );
        };
        assert_waiting();
        pause(SAMPLE / 2);
        let result = measure();
        assert_waiting();
        result
    }

    /// The writes per second of this many threads.
    fn throughput(&self, writers: usize) -> f64 {
        let (begin, value) = (now(), Bytes::from(vec![7; 256]));
        let write = || {
            let numbers = (0..).take_while(|_| now().since(begin) < SAMPLE);
            let put = |_: u64| {
                self.writer
                    .put(fastrand::u16(..).to_string(), value.clone())
            };
            numbers.map(put).filter(Result::is_ok).count()
        };
        let writes: usize = thread::scope(|scope| {
            let spawn = |_| Builder::new().spawn_scoped(scope, write).expect("a thread");
            let threads = Vec::from_iter((0..writers).map(spawn));
            threads
                .into_iter()
                .map(|it| it.join().expect("no panic"))
                .sum()
        });
        writes as f64 / now().since(begin).as_secs_f64()
    }

    /// The times from the reply to a write until its watcher has the value, in nanoseconds.
    fn delays(&self, keys: usize, samples: usize) -> Vec<u64> {
        let (report, arrivals) = channel();
        let samples_per_key = samples.div_ceil(keys);
        thread::scope(|scope| {
            for key in 0..keys {
                let (mut watch, report) = (self.watch(format!("hot/{key}")), report.clone());
                let wait = move || {
                    for _ in 0..samples_per_key {
                        watch.next(Duration::MAX).expect("an answer");
                        report.send(now()).expect("the writer waits");
                    }
                };
                Builder::new().spawn_scoped(scope, wait).expect("a thread");
            }
            let measure = |sample| {
                pause(Duration::from_micros(fastrand::u64(5_000..15_000)));
                let (key, value) = (format!("hot/{}", sample % keys), fastrand::u64(..));
                self.writer.put(key, value.to_string()).expect("a reply");
                let replied = now();
                let delay = arrivals.recv().expect("the watcher runs").since(replied);
                delay.as_nanos() as u64
            };
            (0..samples_per_key * keys).map(measure).collect()
        })
    }
}

fn main() {
    if has_flag("--list") {
        return;
    }
    let (begin, scratch) = (Ticks::now(), Path::new(env!("CARGO_TARGET_TMPDIR")));
    let table = Table::new("", 22).numbers(["no watch", "with watches", "ratio"], 13);
    println!(
        "\nWRITES PER SECOND beside {IDLE_WATCHES} idle watches; medians of alternating samples"
    );
    println!("{}", table.heading());
    for (store, writers) in [Store::Durable, Store::Memory]
        .into_iter()
        .flat_map(|it| [(it, 1), (it, 64)])
    {
        // Each measurement gets a new cluster, because a leader remembers watches for a while.
        let sample = |watches| {
            let cluster = Cluster::start(store, scratch);
            cluster.with_idle_watches(watches, || cluster.throughput(writers))
        };
        let turns = (0..sample_count(TURNS)).map(|_| (sample(IDLE_WATCHES), sample(0)));
        let turns = Turns::of(turns).expect("a turn");
        let [without, with] = [turns.reference, turns.measured].map(|rate| number(rate, 0));
        let label = format!("{store}, {writers} writing");
        println!(
            "{}",
            table.row(&label, [without, with, ratio(turns.ratio())])
        );
    }

    let table = Table::new("watches", 22).numbers(["median", "p99"], 13);
    println!("\nFROM A WRITE'S REPLY TO ITS WATCHER'S ANSWER, at the leader; milliseconds");
    println!("{}", table.heading());
    for watches in [1, 100, 1000, IDLE_WATCHES] {
        let cluster = Cluster::start(Store::Durable, scratch);
        let keys = watches.min(WRITTEN_KEYS);
        let delays = cluster.with_idle_watches(watches - keys, || cluster.delays(keys, 300));
        let cells = [median(&delays), p99(&delays)].map(millis);
        println!("{}", table.row(&watches.to_string(), cells));
    }
    print!("{}{}", memory_note(scratch), Load::since(begin).note(&[]));
}
