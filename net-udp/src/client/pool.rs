//! Clients for async code.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use biglock::lock::{OneshotReceiver, opaque_debug, promise};
use biglock::{Clock, Outside};
use crossbeam_channel::{Receiver, Sender};

use super::error::ClientError;

thread_local! {
    /// How long the closure that this thread runs has waited for a client. A pool takes clients of
    /// any type, so it cannot pass that to them. Their first call takes it from its timeout.
    pub(super) static WAITED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Several clients that work for any number of tasks. Each client has a thread and one call at a
/// time; further calls wait for a free client, and not in a thread of their own.
///
/// Clones share the clients. When the last one is dropped, the clients finish the calls that were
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
    calls: Sender<Call<C>>,
    clients: usize,
    /// The number of calls that have not returned. One that has panicked keeps its client for good.
    open: Arc<AtomicUsize>,
}

/// A closure that stores its own result.
type Call<C> = Box<dyn FnOnce(&mut C, &Outside) + Send>;

impl<C: Send + 'static> ClientPool<C> {
    /// Starts a thread for each of these clients: [`Client`](crate::Client)s or
    /// [`KvClient`](crate::KvClient)s.
    ///
    /// # Errors
    /// The first one of `clients`, or [`ClientError::Socket`] if the system cannot create a thread.
    pub fn start(
        clients: impl IntoIterator<Item = Result<C, ClientError>>,
    ) -> Result<ClientPool<C>, ClientError> {
        let (calls, waiting) = crossbeam_channel::unbounded();
        let mut count = 0;
        for client in clients {
            count += 1;
            let (client, waiting) = (client?, waiting.clone());
            let thread = thread::Builder::new().name("client".into());
            let thread = thread.spawn(move || work(client, &waiting));
            thread.map_err(ClientError::Socket)?;
        }
        Ok(ClientPool {
            calls,
            clients: count,
            open: Arc::default(),
        })
    }

    /// Runs a call on the next free client. The time that it waits for one counts for the
    /// [timeout](crate::ClientConfig::timeout) of its first request. With less than half of it
    /// left, that request is [not sent](crate::LastResponse::NotSent). So an overloaded pool keeps
    /// its rate, and the surplus fails without an effect.
    ///
    /// The call begins at once if a client is free, and continues if the future is dropped after
    /// that. If the future is dropped while the call waits for a client:
    ///
    /// - after a poll, as by a timeout, the call is cancelled;
    /// - without a poll, the call runs, and has its whole timeout.
    pub fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut C) -> T + Send + 'static,
    ) -> PoolCall<T> {
        let (result, awaited) = promise();
        let has_to_wait = self.open.fetch_add(1, Ordering::SeqCst) >= self.clients;
        let (open, clock) = (self.open.clone(), Clock::monotonic());
        let (queued, polled) = (clock.now(), Arc::<AtomicBool>::default());
        let future = PoolCall {
            result: awaited,
            polled: polled.clone(),
        };
        // Without any client, the call is dropped here, and the future finds that out.
        let _ = self.calls.send(Box::new(move |client, outside| {
            let is_dropped = result.is_abandoned();
            let is_cancelled = has_to_wait && is_dropped && polled.load(Ordering::SeqCst);
            // No caller would learn that the request of a dropped call was not sent.
            let waited = (!is_dropped).then(|| clock.now().since(queued));
            WAITED.set(waited.unwrap_or_default());
            let value = (!is_cancelled).then(|| call(client));
            open.fetch_sub(1, Ordering::SeqCst);
            if let Some(value) = value {
                result.fulfill(outside, value);
            }
        }));
        future
    }
}

/// Runs calls until the pool is dropped.
fn work<C>(mut client: C, waiting: &Receiver<Call<C>>) {
    let outside = Outside::claim("client");
    for call in waiting {
        call(&mut client, &outside);
    }
}

/// The result of [`ClientPool::run`], as a future.
///
/// # Panics
/// Polling it panics if the closure has panicked, which also ends its client, or if the pool has no
/// client left.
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
        result.map(|result| result.expect("the call panicked, or the pool has no client left"))
    }
}

impl<C> Clone for ClientPool<C> {
    fn clone(&self) -> ClientPool<C> {
        ClientPool {
            calls: self.calls.clone(),
            clients: self.clients,
            open: self.open.clone(),
        }
    }
}

opaque_debug!(ClientPool<C> where C);

opaque_debug!(PoolCall<T> where T);
