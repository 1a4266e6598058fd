//! A pool that runs blocking clients on worker threads, so that async code can await their calls.

mod admission;

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use biglock::lock::{OneshotReceiver, catch_panic, opaque_debug, promise};
use biglock::{Clock, NodeId, Outside, Time};
use crossbeam_channel::{Receiver, Sender};

use super::config::ClientConfig;
use super::error::{ClientError, LastResponse};
use crate::codec::cluster_tag::ClusterTag;
use crate::peers::NodeAddress;
use admission::{Admission, Waited};

// The pool is generic over its client type, so it has no way to pass these values as arguments. It
// shares them with `Client` through thread-locals instead.
thread_local! {
    /// How long the job that this thread is running spent in the pool's queue.
    static WAITED: Cell<Option<Waited>> = const { Cell::new(None) };
    /// The admission control state of the pool worker that is running on this thread.
    static ADMISSION: Cell<Admission> = const { Cell::new(Admission::INITIAL) };
    /// The pool whose job this thread is running.
    static POOL: RefCell<Option<Arc<QueueState>>> = const { RefCell::new(None) };
}

/// The cluster to which another client of this thread's pool has bound, if it has the same servers.
/// Without this, a client that first runs after a restore would use the new cluster.
pub(super) fn cluster_of(config: &ClientConfig) -> Option<ClusterTag> {
    let found = POOL.try_with(|pool| pool.borrow().as_ref()?.cluster.get().cloned());
    let (servers, tag) = found.ok()??;
    (servers == config.listed()).then_some(tag)
}

/// Tells this thread's pool, if there is one, that a client has bound to a cluster.
pub(super) fn share_cluster(config: &ClientConfig, tag: ClusterTag) {
    if let Ok(Some(pool)) = POOL.try_with(|pool| pool.borrow().clone()) {
        pool.cluster.get_or_init(|| (config.listed(), tag));
    }
}

/// Returns the time budget for a client call that starts now. For the first call in a pool job,
/// this is `timeout` minus the time in the queue, or zero if the overloaded pool rejects the call.
/// Other calls get the full `timeout`.
pub(super) fn time_for_call(timeout: Duration) -> Duration {
    let shortened = |waited| ADMISSION.get().time_for_call(timeout, waited);
    WAITED.take().map_or(timeout, shortened)
}

/// Reports a request's result to this thread's admission control. `timeout` is the configured
/// timeout, `budget` the part of it that the request was given, and `took` the time that it used.
pub(super) fn record_request<T>(
    result: &Result<T, ClientError>,
    timeout: Duration,
    budget: Duration,
    took: Duration,
) {
    let mut admission = ADMISSION.get();
    match result {
        Ok(_) => admission.on_answer(timeout, budget, took),
        Err(ClientError::TimedOut { heard, .. }) if *heard != LastResponse::NotSent => {
            admission.on_timeout(timeout, budget);
        }
        Err(_) => {}
    }
    ADMISSION.set(admission);
}

/// A pool of clients that any number of async tasks can share. Each client has its own thread and
/// runs one call at a time. Further calls wait in a queue, without occupying a thread.
///
/// Clients with the same servers all stay with the cluster that the first of them has used.
///
/// Clones share the pool. When the last clone is dropped, the clients finish the calls that were
/// not cancelled, and close their sessions.
///
/// ```no_run
/// use biglock::NodeId;
/// use biglock_udp::{ClientConfig, ClientError, ClientPool, KvClient};
///
/// async fn count_visits(pool: &ClientPool<KvClient>) -> Result<(), ClientError> {
///     pool.run(|client| client.append("visits", "x")).await?; // exactly once
///     println!("{:?}", pool.run(|client| client.get("visits")).await?);
///     Ok(())
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let config = ClientConfig::new(7, [(NodeId(1), "10.0.0.1:4000".parse()?)]);
/// let pool = ClientPool::start((0..32).map(|_| KvClient::connect(config.clone())))?;
/// # Ok(())
/// # }
/// ```
pub struct ClientPool<C> {
    calls: Sender<Job<C>>,
    clients: usize,
    queue: Arc<QueueState>,
}

/// The state that a pool's callers and worker threads share.
struct QueueState {
    clock: Clock,
    /// The number of calls that are queued or running.
    open: AtomicUsize,
    /// When the newest call was queued, in nanoseconds.
    newest: AtomicU64,
    /// The servers of the first client that has bound to a cluster, and that cluster.
    cluster: OnceLock<(Vec<(NodeId, NodeAddress)>, ClusterTag)>,
}

impl QueueState {
    fn new(clock: Clock) -> QueueState {
        let (open, newest, cluster) = Default::default();
        QueueState {
            clock,
            open,
            newest,
            cluster,
        }
    }

    fn waited(&self, queued: Time) -> Waited {
        let (now, newest) = (self.clock.now(), self.newest.load(Ordering::SeqCst));
        Waited {
            own: now.since(queued),
            newest: now.since(Time::from_nanos(newest)),
        }
    }
}

/// A queued call: runs the user's closure on a client, and sends the result to the caller's future.
type Job<C> = Box<dyn FnOnce(&mut C, &Outside) + Send>;

impl<C: Send + 'static> ClientPool<C> {
    /// Starts a thread for each of these clients: [`Client`](crate::Client)s or
    /// [`KvClient`](crate::KvClient)s.
    ///
    /// # Errors
    /// The first error in `clients`, or [`ClientError::Socket`] if a thread cannot be started.
    pub fn start(
        clients: impl IntoIterator<Item = Result<C, ClientError>>,
    ) -> Result<ClientPool<C>, ClientError> {
        let (calls, waiting) = crossbeam_channel::unbounded();
        let mut count = 0;
        for client in clients {
            count += 1;
            let worker = Worker::new(client?, waiting.clone());
            let thread = thread::Builder::new().name("client".into());
            let thread = thread.spawn(move || worker.work());
            thread.map_err(ClientError::Socket)?;
        }
        Ok(ClientPool {
            calls,
            clients: count,
            queue: Arc::new(QueueState::new(Clock::monotonic())),
        })
    }

    /// Runs a call on the next free client. Calls start in FIFO order. Time in the queue counts
    /// against the [timeout](crate::ClientConfig::timeout) of the call's first request.
    ///
    /// An overloaded pool sheds load to keep up its throughput. The first request is [not
    /// sent](crate::LastResponse::NotSent) if less than 1 % of its timeout is left. If requests
    /// time out after a long wait while newer calls have more time left, the pool raises this
    /// threshold to at most half of the timeout, until its queue is empty. As a result, a few calls
    /// time out, and the other excess calls fail without being sent.
    ///
    /// The call starts at once if a client is free. Once started, it continues even if the future
    /// is dropped. If the future is dropped while the call is still queued, there are two cases:
    ///
    /// - If the future has been polled, for example by an async timeout, the call is cancelled.
    /// - If it has never been polled, the call still runs, and gets its full timeout.
    ///
    /// A queued call cannot fail until it gets a client. It can therefore exceed its timeout if it
    /// is queued behind calls whose futures were dropped unpolled, or behind closures that make
    /// several requests or do other work.
    ///
    /// If the closure panics, only this call fails, and the pool keeps the client. That is safe
    /// because a client assigns each command's sequence number before sending it, so no later
    /// command can run twice or get the wrong reply.
    pub fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut C) -> T + Send + 'static,
    ) -> PoolCall<T> {
        let (result, awaited) = promise();
        let queue = self.queue.clone();
        let has_to_wait = queue.open.fetch_add(1, Ordering::SeqCst) >= self.clients;
        let (queued, polled) = (queue.clock.now(), Arc::<AtomicBool>::default());
        queue.newest.fetch_max(queued.as_nanos(), Ordering::SeqCst);
        let future = PoolCall {
            result: awaited,
            polled: polled.clone(),
        };
        // Sending fails only if the pool has no clients. The job is then dropped, and polling the
        // future panics.
        let _ = self.calls.send(Box::new(move |client, outside| {
            let is_dropped = result.is_abandoned();
            let is_cancelled = has_to_wait && is_dropped && polled.load(Ordering::SeqCst);
            // If the future was dropped, nobody would see an error from load shedding, and the call
            // would be lost silently. So ignore its time in the queue, and give it the full
            // timeout.
            WAITED.set((!is_dropped).then(|| queue.waited(queued)));
            POOL.set(Some(queue.clone()));
            let value = (!is_cancelled).then(|| catch_panic(|| call(client)));
            POOL.set(None);
            queue.open.fetch_sub(1, Ordering::SeqCst);
            if let Some(Ok(value)) = value {
                result.fulfill(outside, value);
            }
        }));
        future
    }
}

/// A pool worker, which takes calls from the shared queue and runs them on its own client.
struct Worker<C> {
    client: C,
    waiting: Receiver<Job<C>>,
    admission: Admission,
}

impl<C> Worker<C> {
    fn new(client: C, waiting: Receiver<Job<C>>) -> Worker<C> {
        Worker {
            client,
            waiting,
            admission: Admission::INITIAL,
        }
    }

    /// Runs calls until the pool is dropped.
    fn work(mut self) {
        let outside = Outside::claim("client");
        while let Some(call) = self.take_waiting().or_else(|| self.waiting.recv().ok()) {
            self.run(call, &outside);
        }
    }

    /// Takes the next queued call without blocking. An empty queue means that any overload is over,
    /// so admission control is reset.
    fn take_waiting(&mut self) -> Option<Job<C>> {
        let call = self.waiting.try_recv().ok();
        if call.is_none() {
            self.admission = Admission::INITIAL;
        }
        call
    }

    fn run(&mut self, call: Job<C>, outside: &Outside) {
        ADMISSION.set(self.admission);
        // The job catches panics in the user's closure, but it also drops user values and wakes the
        // caller's task, and either can panic too.
        let _ = catch_panic(|| call(&mut self.client, outside));
        self.admission = ADMISSION.get();
        // Clear the queueing time in case the job made no request. Otherwise it would shorten the
        // timeout of any request that the client makes when it is dropped.
        WAITED.take();
    }
}

/// A pool without threads, for tests in virtual time. The test runs each queued call with `turn`.
pub struct ManualPool<C> {
    pool: ClientPool<C>,
    workers: Vec<Worker<C>>,
}

impl<C> ManualPool<C> {
    /// Creates a pool that uses `clock` to measure how long calls wait in the queue.
    pub fn new(clients: Vec<C>, clock: Clock) -> ManualPool<C> {
        let (calls, waiting) = crossbeam_channel::unbounded();
        let pool = ClientPool {
            calls,
            clients: clients.len(),
            queue: Arc::new(QueueState::new(clock)),
        };
        let worker = |client| Worker::new(client, waiting.clone());
        let workers = clients.into_iter().map(worker).collect();
        ManualPool { pool, workers }
    }

    /// Returns a handle to the pool that behaves as if `busy` of its clients were running a call.
    pub fn with_busy_clients(&self, busy: usize) -> ClientPool<C> {
        let mut pool = self.pool.clone();
        pool.clients -= busy;
        pool
    }

    /// Runs the next queued call to completion on this client. Returns false if the queue is empty.
    pub fn turn(&mut self, client: usize, outside: &Outside) -> bool {
        let worker = &mut self.workers[client];
        let call = worker.take_waiting();
        call.map(|call| worker.run(call, outside)).is_some()
    }
}

opaque_debug!(ManualPool<C> where C);

/// The result of [`ClientPool::run`], as a future.
///
/// # Panics
/// Polling it panics if the closure has panicked, or if the pool was started without a client.
#[must_use = "whether the call succeeded is known only by awaiting it"]
pub struct PoolCall<T> {
    result: OneshotReceiver<T>,
    polled: Arc<AtomicBool>,
}

impl<T> Future for PoolCall<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.polled.store(true, Ordering::SeqCst);
        let result = Pin::new(&mut self.result).poll(context);
        result.map(|result| result.expect("the call panicked, or the pool has no client"))
    }
}

impl<C> Clone for ClientPool<C> {
    fn clone(&self) -> ClientPool<C> {
        ClientPool {
            calls: self.calls.clone(),
            clients: self.clients,
            queue: self.queue.clone(),
        }
    }
}

opaque_debug!(ClientPool<C> where C);

opaque_debug!(PoolCall<T> where T);
