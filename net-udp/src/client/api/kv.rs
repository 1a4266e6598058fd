//! A client for the key-value store of Biglock.

use std::time::Duration;

use biglock::buffer::reserve_towards;
use biglock::codec::bounded;
use biglock::kv::{Command, KeyPage, KvStore, Reply};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::future::{ClientFuture, Mode};
use super::handle::Client;
use super::watch::Watch;
use crate::client::config::ClientConfig;
use crate::client::error::ClientError;
use crate::client::queue::calls::Kind;
use crate::codec::kv_questions::{self, Digest, Question, decode_marked, digest, encode_marked};
use crate::codec::{MAX_CONTENT, MAX_LONG};

/// How many times to try reading a large value in parts. A try fails if the value is overwritten
/// between two parts.
const ATTEMPTS: usize = 5;

/// A reader for a key-value store: the query is a key, and the result is a [`Reply::Value`]. It
/// also serves the queries with which [`KvClient`] lists keys and reads large values in parts. Pass
/// it to [`UdpTransport::with_reader`](crate::UdpTransport::with_reader), and a clone of
/// `store` to the node. Reads fail if no node runs that store.
pub fn kv_reader(store: KvStore) -> impl Fn(&[u8]) -> Bytes + Send + Sync + 'static {
    let reader = kv_questions::reader(store);
    move |question| reader(question).contiguous().clone()
}

/// A client of a cluster whose state machines are [`KvStore`]s with a [`kv_reader`]. Like a
/// [`Client`], it serves any number of threads and tasks.
#[derive(Clone, Debug)]
pub struct KvClient {
    client: Client,
}

/// The result of a compare-and-swap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Swapped {
    /// The value was the expected one, and has been replaced.
    Done,
    /// The comparison failed, and nothing was changed. Contains the current value.
    Found(Option<Bytes>),
}

impl KvClient {
    /// Creates a client; see [`Client::connect`].
    ///
    /// # Errors
    /// See [`Client::connect`].
    pub fn connect(config: ClientConfig) -> Result<KvClient, ClientError> {
        Client::connect(config).map(KvClient::from)
    }

    /// Returns the value of a key, or `None` if the key does not exist. The read is linearizable. A
    /// value that has grown beyond 16 MiB through appends is read in parts.
    ///
    /// # Errors
    /// See [`Client::read`].
    pub fn get(&self, key: impl Into<String>) -> Result<Option<Bytes>, ClientError> {
        Mode::block(|mode| self.value(mode, key.into()))
    }

    /// The async version of [`get`](KvClient::get).
    pub fn get_async(&self, key: impl Into<String>) -> ClientFuture<Option<Bytes>> {
        let key = key.into();
        (self.client).future(|client, mode| KvClient { client }.value(mode, key))
    }

    /// Creates a [`Watch`] of a key. Its answer is the value, or `None` while the key does not
    /// exist. Unlike `get`, it cannot read a value that has grown beyond 16 MiB through appends.
    pub fn watch(&self, key: impl Into<String>) -> Watch<Option<Bytes>> {
        let key = Bytes::from(key.into());
        Watch::new(&self.client, move || Ok(key.clone()), decode_value)
    }

    /// Returns a page of the keys that begin with `prefix`, as [`KvStore::keys`] does. Each page is
    /// a separate linearizable read. A key that exists throughout the listing appears exactly once.
    ///
    /// # Errors
    /// See [`Client::read`].
    pub fn keys(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<KeyPage, ClientError> {
        Mode::block(|mode| self.page(mode, prefix, after, limit))
    }

    /// The async version of [`keys`](KvClient::keys).
    pub fn keys_async(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> ClientFuture<KeyPage> {
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        self.client.future(move |client, mode| {
            KvClient { client }.page(mode, &prefix, after.as_deref(), limit)
        })
    }

    /// Sets the value of a key.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub fn put(&self, key: impl Into<String>, value: impl Into<Bytes>) -> Result<(), ClientError> {
        Mode::block(|mode| self.run(mode, Command::put(key, value)))
    }

    /// The async version of [`put`](KvClient::put).
    #[track_caller]
    pub fn put_async(&self, key: impl Into<String>, value: impl Into<Bytes>) -> ClientFuture<()> {
        self.run_async(Command::put(key, value))
    }

    /// Appends to the value of a key. This happens exactly once.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub fn append(
        &self,
        key: impl Into<String>,
        value: impl Into<Bytes>,
    ) -> Result<(), ClientError> {
        Mode::block(|mode| self.run(mode, Command::append(key, value)))
    }

    /// The async version of [`append`](KvClient::append).
    #[track_caller]
    pub fn append_async(
        &self,
        key: impl Into<String>,
        value: impl Into<Bytes>,
    ) -> ClientFuture<()> {
        self.run_async(Command::append(key, value))
    }

    /// Deletes a key, if it exists.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub fn delete(&self, key: impl Into<String>) -> Result<(), ClientError> {
        Mode::block(|mode| self.run(mode, Command::delete(key)))
    }

    /// The async version of [`delete`](KvClient::delete).
    #[track_caller]
    pub fn delete_async(&self, key: impl Into<String>) -> ClientFuture<()> {
        self.run_async(Command::delete(key))
    }

    /// Sets the value of a key if the current value is `expected`. `None` means that the key does
    /// not exist.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub fn compare_and_swap(
        &self,
        key: impl Into<String>,
        expected: Option<Bytes>,
        new: impl Into<Bytes>,
    ) -> Result<Swapped, ClientError> {
        Mode::block(|mode| self.swap(mode, key.into(), expected, new.into()))
    }

    /// The async version of [`compare_and_swap`](KvClient::compare_and_swap).
    #[track_caller]
    pub fn compare_and_swap_async(
        &self,
        key: impl Into<String>,
        expected: Option<Bytes>,
        new: impl Into<Bytes>,
    ) -> ClientFuture<Swapped> {
        let (key, new) = (key.into(), new.into());
        (self.client)
            .command_future(|client, mode| KvClient { client }.swap(mode, key, expected, new))
    }

    /// Returns a clone with another timeout; see [`Client::with_timeout`].
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> KvClient {
        self.client.with_timeout(timeout).into()
    }

    /// Waits for the calls of all clones, and closes the session; see [`Client::close`].
    ///
    /// # Errors
    /// See [`Client::close`].
    pub fn close(&self) -> Result<(), ClientError> {
        self.client.close()
    }

    /// The async version of [`close`](KvClient::close).
    pub fn close_async(&self) -> ClientFuture<()> {
        self.client.close_async()
    }

    /// The underlying client, for requests that do not concern keys.
    pub fn client(&self) -> &Client {
        &self.client
    }
}

/// Each operation starts its first call at once, and any further ones when its future is polled.
impl KvClient {
    fn value(&self, mode: Mode, key: String) -> impl Started<Option<Bytes>> + use<> {
        let read = self.client.start(mode, Kind::Read, key.clone().into());
        let client = self.clone();
        async move {
            match read.await {
                Err(why) if is_too_long(&why) => Box::pin(client.long_value(mode, &key)).await,
                answer => decode_value(answer?),
            }
        }
    }

    /// Reads a value that is too large for one reply. First fetches its length and hash, then reads
    /// that many bytes in parts, and starts over if they do not match the hash. The result is thus
    /// the value at the time of the first request. Concurrent appends do not force a restart,
    /// because they only add bytes beyond that length.
    async fn long_value(&self, mode: Mode, key: &str) -> Result<Option<Bytes>, ClientError> {
        let (feature, mut size) = ("reads of long values", 0);
        for _ in 0..ATTEMPTS {
            let question = Question::Digest { key: key.into() };
            let Some(expected) = self.ask::<Option<Digest>>(mode, &question, feature).await? else {
                return Ok(None);
            };
            size = expected.0;
            let mut value = Vec::new();
            while (value.len() as u64) < size {
                let (key, offset) = (key.into(), value.len() as u64);
                let part: Bytes = self
                    .ask(mode, &Question::Part { key, offset }, feature)
                    .await?;
                if part.is_empty() {
                    break;
                }
                let needed = (size - offset).min(part.len() as u64) as usize;
                reserve_towards(&mut value, needed, size);
                value.extend_from_slice(&part[..needed]);
            }
            if digest(&value) == expected {
                return Ok(Some(value.into()));
            }
        }
        Err(ClientError::AnswerTooLarge { size })
    }

    fn page(
        &self,
        mode: Mode,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> impl Started<KeyPage> + use<> {
        let question = Question::Keys {
            prefix: prefix.into(),
            after: after.map(Into::into),
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
        };
        let answer = self.ask(mode, &question, "lists of keys");
        async move {
            let mut page = KeyPage::default();
            (page.keys, page.has_more) = answer.await?;
            Ok(page)
        }
    }

    fn swap(
        &self,
        mode: Mode,
        key: String,
        expected: Option<Bytes>,
        new: Bytes,
    ) -> impl Started<Swapped> + use<> {
        let swap = Command::compare_and_swap(key, expected.clone(), new);
        let (mut reply, client) = (self.reply(mode, swap.clone()), self.clone());
        async move {
            loop {
                let found = match reply.await {
                    Ok(Reply::Done) => return Ok(Swapped::Done),
                    Ok(Reply::Mismatch(value)) => return Ok(Swapped::Found(value)),
                    Ok(other) => return Err(nonsense(&other)),
                    // An oversized reply means that the comparison failed, because a successful
                    // swap returns no value. So nothing was changed, and we can read the value
                    // separately.
                    Err(why) if is_too_long(&why) => client.value(mode, swap.key().into()).await?,
                    Err(why) => return Err(why),
                };
                if found != expected {
                    return Ok(Swapped::Found(found));
                }
                reply = client.reply(mode, swap.clone());
            }
        }
    }

    fn ask<T: DeserializeOwned>(
        &self,
        mode: Mode,
        question: &Question,
        feature: &'static str,
    ) -> impl Started<T> + use<T> {
        let read = self.client.start(mode, Kind::Read, encode_marked(question));
        async move {
            let answer = decode_marked(&from_running_store(read.await?)?);
            Ok(answer.ok_or(ClientError::Unsupported(feature))??)
        }
    }

    #[track_caller]
    fn run_async(&self, command: Command) -> ClientFuture<()> {
        (self.client).command_future(|client, mode| KvClient { client }.run(mode, command))
    }

    fn run(&self, mode: Mode, command: Command) -> impl Started<()> + use<> {
        let reply = self.reply(mode, command);
        async move {
            match reply.await? {
                Reply::Done => Ok(()),
                other => Err(nonsense(&other)),
            }
        }
    }

    fn reply(&self, mode: Mode, command: Command) -> impl Started<Reply> + use<> {
        let length = length(&command);
        let command = Bytes::from(command);
        let beside = (command.len() - length) as u64;
        let call = self.client.start(mode, Kind::Command, command);
        async move {
            let mut reply = call.await;
            // Subtract the encoding overhead, so that the error gives sizes of the user's key and
            // values.
            if let Err(ClientError::TooLarge { size, limit, .. }) = &mut reply {
                *size = size.saturating_sub(beside);
                *limit = limit.saturating_sub(beside);
            }
            decode(&reply?)
        }
    }
}

/// The future of an operation that has started.
trait Started<T>: Future<Output = Result<T, ClientError>> + Send + Sync {}

impl<T, F: Future<Output = Result<T, ClientError>> + Send + Sync> Started<T> for F {}

impl From<Client> for KvClient {
    fn from(client: Client) -> KvClient {
        KvClient { client }
    }
}

/// The length of the key and the values, in bytes.
fn length(command: &Command) -> usize {
    let values = match command {
        Command::Put { value, .. } | Command::Append { value, .. } => value.len(),
        Command::CompareAndSwap { expected, new, .. } => {
            expected.as_ref().map_or(0, Bytes::len) + new.len()
        }
        Command::Delete { .. } | Command::Get { .. } => 0,
    };
    command.key().len() + values
}

/// Whether `error` reports a reply that exceeds the protocol's maximum message size.
fn is_too_long(error: &ClientError) -> bool {
    matches!(error, ClientError::AnswerTooLarge { size } if *size > MAX_LONG as u64)
}

/// Fails if `answer` comes from a store that no node runs.
fn from_running_store(answer: Bytes) -> Result<Bytes, ClientError> {
    if answer == kv_questions::NOT_RUN {
        return Err(ClientError::Nonsense(kv_questions::NOT_RUN.into()));
    }
    Ok(answer)
}

/// Decodes the answer to a `get`.
fn decode_value(answer: Bytes) -> Result<Option<Bytes>, ClientError> {
    if let Some(value) = kv_questions::value_in(&answer) {
        return Ok(Some(value));
    }
    match decode(&from_running_store(answer)?)? {
        Reply::Value(value) => Ok(value),
        other => Err(nonsense(&other)),
    }
}

fn decode(reply: &[u8]) -> Result<Reply, ClientError> {
    Ok(bounded::decode_within(reply, 2 * MAX_CONTENT)?)
}

fn nonsense(reply: &Reply) -> ClientError {
    ClientError::Nonsense(format!("{reply:?}"))
}
