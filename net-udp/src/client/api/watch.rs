//! The public `Watch` type, which waits until the answer to a query changes.

use std::fmt;
use std::time::Duration;

use biglock::Time;
use bytes::Bytes;

use super::future::{CallFuture, Mode};
use super::handle::Client;
use crate::client::error::ClientError;
use crate::client::queue::calls::{Kind, UserCall};
use crate::client::queue::watches::{Known, Watching};
use crate::codec::{AnswerDigest, QueryId};

/// A resumed wait may exceed its timeout by this much. Restarting it instead would starve a loop
/// that computes each timeout from one deadline.
const TOLERANCE: Duration = Duration::from_millis(50);

/// A future resumes the call of a dropped one only if that one began at most this long ago.
/// Otherwise, the call's result could have been waiting for any length of time.
const MAX_RESUMED_AGE: Duration = Duration::from_secs(1);

/// Follows the answer to a query. Create it with the method `watch` of a [`Client`], a
/// [`KvClient`](crate::KvClient) or a [`TypedClient`](crate::TypedClient).
///
/// ```no_run
/// # use std::time::Duration;
/// # fn follow(client: &biglock_udp::KvClient) -> Result<(), biglock_udp::ClientError> {
/// let mut watch = client.watch("settings");
/// loop {
///     if let Some(value) = watch.next(Duration::from_secs(60))? {
///         println!("the settings are now {value:?}");
///     }
/// }
/// # }
/// ```
///
/// **Every answer is linearizable,** like that of a read. A watch skips intermediate answers, so it
/// can miss a change that is undone. If you must notice every change, put a revision number into
/// the answer. After a [dropped future](Watch::next_async), the read may have begun before the call.
///
/// While `next` waits, the client repeats the query once a second, and whenever the node reports a
/// change. An unchanged answer is not transferred again. A failover or a lost datagram therefore
/// needs no handling, and a waiting watch has no thread or socket of its own. A watch also keeps
/// its client open, like a clone.
///
/// # Limits
///
/// Answers are compared as bytes. An answer that contains a `HashMap` can seem to change although
/// it has not, because the order of its entries varies. Use a `BTreeMap`.
///
/// Each waiting watch costs its node one read per second, so keep its query cheap. After commands,
/// the node also repeats all watched queries, for at most a tenth of its apply thread's time. The
/// delay of a change thus grows with the number of distinct queries and their cost. If an idle
/// follower serves the watch, add up to one heartbeat interval.
///
/// In these cases, a change is noticed only by the next poll, within a second:
///
/// - The node already has 65,536 watches, or 16 MiB of watched queries.
/// - The query is larger than 16 KiB. Each poll then transfers the whole answer.
///
/// An answer above 16 MiB fails with [`ClientError::AnswerTooLarge`].
pub struct Watch<T, E = ClientError> {
    client: Client,
    /// Returns the encoded query, or why it cannot be encoded.
    query: Box<dyn Fn() -> Result<Bytes, E> + Send + Sync>,
    decode: fn(Bytes) -> Result<T, E>,
    /// The latest answer, and whether it could be decoded.
    known: Option<Known>,
    is_undecodable: bool,
    /// The call of a dropped future, and when its wait ends.
    pending: Option<(CallFuture, Time)>,
    /// When the latest future was first polled.
    last_begun: Time,
}

impl<T, E: From<ClientError>> Watch<T, E> {
    pub(super) fn new(
        client: &Client,
        query: impl Fn() -> Result<Bytes, E> + Send + Sync + 'static,
        decode: fn(Bytes) -> Result<T, E>,
    ) -> Watch<T, E> {
        Watch {
            client: client.clone(),
            query: Box::new(query),
            decode,
            known: None,
            is_undecodable: false,
            pending: None,
            last_begun: Time::ZERO,
        }
    }

    /// The first call returns the current answer. Each later call waits for an answer that differs
    /// from the one returned last, and returns `None` if there is none within `timeout`.
    ///
    /// Each call reads at least once, so a `timeout` of zero just checks for a change. A read that
    /// has begun is always finished. While the cluster is unavailable, a call can therefore exceed
    /// `timeout` by the [client's timeout](Client::with_timeout).
    ///
    /// # Errors
    /// Like a [read](Client::read), for example if the cluster has no majority for the client's
    /// timeout. Also if the client is [closed](Client::close), which ends the wait. No change is
    /// lost by an error, so you can call `next` again. If an answer cannot be decoded, the next
    /// call waits for another one, and repeats the error at its timeout.
    pub fn next(&mut self, timeout: Duration) -> Result<Option<T>, E> {
        self.pending = None;
        Mode::block(|mode| self.find_change(mode, timeout))
    }

    /// Like [`next`](Watch::next), as a future that works with any executor. The wait begins when
    /// the future is first polled.
    ///
    /// Dropping the future loses neither a change nor its progress, so it suits a `select!` loop.
    /// The next future continues the same read, so its answer may have arrived up to a second
    /// before that future was first polled.
    ///
    /// # Errors
    /// See [`next`](Watch::next).
    pub async fn next_async(&mut self, timeout: Duration) -> Result<Option<T>, E> {
        self.find_change(Mode::Async, timeout).await
    }

    async fn find_change(&mut self, mode: Mode, timeout: Duration) -> Result<Option<T>, E> {
        self.client.shared().check_process()?;
        let now = self.client.shared().system.clock.now();
        let until = now + timeout;
        let is_stale = now.since(std::mem::replace(&mut self.last_begun, now)) > MAX_RESUMED_AGE;
        (self.pending).take_if(|(_, end)| is_stale || *end > until + TOLERANCE);
        loop {
            let ends_early =
                (self.pending.as_ref()).is_some_and(|(_, end)| *end + TOLERANCE < until);
            let (call, _) = match self.pending.take() {
                Some(pending) => self.pending.insert(pending),
                None => self.pending.insert(self.start(mode, until)?),
            };
            let answer = call.await;
            self.pending = None;
            let answer = answer?;
            let is_unchanged = self.known.as_ref().is_some_and(|it| it.answer == answer);
            if is_unchanged && ends_early {
                // That was the end of an earlier wait.
                continue;
            }
            if is_unchanged && !self.is_undecodable {
                return Ok(None);
            }
            let (value, digest) = ((self.decode)(answer.clone()), AnswerDigest::of(&answer));
            (self.known, self.is_undecodable) = (Some(Known { answer, digest }), value.is_err());
            return value.map(Some);
        }
    }

    /// Starts a call that ends with a new answer, or with the known one at the returned time.
    fn start(&self, mode: Mode, until: Time) -> Result<(CallFuture, Time), E> {
        let (client, query) = (&self.client, (self.query)()?);
        let Some(known) = self.known.clone() else {
            return Ok((client.start(mode, Kind::Read, query), Time::ZERO));
        };
        let watching = Watching {
            known,
            query: QueryId::of(&query),
            until,
        };
        let call = UserCall::of_watch(query, client.timeout, watching);
        Ok((client.start_call(mode, call), until))
    }
}

impl<T, E> fmt::Debug for Watch<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
