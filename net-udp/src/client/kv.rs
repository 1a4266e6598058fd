//! A client for the key-value store of Biglock.

use biglock::codec;
use biglock::kv::{Command, KvStore, Reply};
use bytes::Bytes;

use super::calls::Client;
use super::config::ClientConfig;
use super::error::ClientError;
use crate::codec::MAX_CONTENT;

/// A reader for clients of a key-value store: the question is a key, and the answer is a
/// [`Reply::Value`]. Pass it to [`UdpTransport::with_reader`](crate::UdpTransport::with_reader).
pub fn kv_reader(store: KvStore) -> impl Fn(&[u8]) -> Bytes + Send + Sync + 'static {
    move |key| {
        let value = std::str::from_utf8(key).ok();
        let value = value.and_then(|key| store.get(key));
        codec::encode(&Reply::Value(value)).into()
    }
}

/// A client of a cluster whose state machines are [`KvStore`]s with a [`kv_reader`].
#[derive(Debug)]
pub struct KvClient {
    client: Client,
}

/// The result of a compare-and-swap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Swapped {
    /// The value was the expected one, and has been replaced.
    Done,
    /// The value was this one, and is unchanged.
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

    /// Returns the value of a key, or `None` if the key does not exist. The read is linearizable.
    ///
    /// # Errors
    /// See [`Client::read`].
    pub fn get(&mut self, key: impl Into<String>) -> Result<Option<Bytes>, ClientError> {
        let answer = self.client.read(key.into().into_bytes())?;
        match decode(&answer)? {
            Reply::Value(value) => Ok(value),
            other => Err(nonsense(&other)),
        }
    }

    /// Sets the value of a key.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub fn put(
        &mut self,
        key: impl Into<String>,
        value: impl Into<Bytes>,
    ) -> Result<(), ClientError> {
        self.run(Command::put(key, value))
    }

    /// Appends to the value of a key. This happens exactly once.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub fn append(
        &mut self,
        key: impl Into<String>,
        value: impl Into<Bytes>,
    ) -> Result<(), ClientError> {
        self.run(Command::append(key, value))
    }

    /// Deletes a key, if it exists.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub fn delete(&mut self, key: impl Into<String>) -> Result<(), ClientError> {
        self.run(Command::delete(key))
    }

    /// Sets the value of a key if the current value is `expected`. `None` means that the key does
    /// not exist.
    ///
    /// # Errors
    /// See [`Client::call`].
    pub fn compare_and_swap(
        &mut self,
        key: impl Into<String>,
        expected: Option<Bytes>,
        new: impl Into<Bytes>,
    ) -> Result<Swapped, ClientError> {
        match self.reply(Command::compare_and_swap(key, expected, new))? {
            Reply::Done => Ok(Swapped::Done),
            Reply::Mismatch(value) => Ok(Swapped::Found(value)),
            other => Err(nonsense(&other)),
        }
    }

    /// The underlying client, for requests that do not concern keys.
    pub fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    fn run(&mut self, command: Command) -> Result<(), ClientError> {
        match self.reply(command)? {
            Reply::Done => Ok(()),
            other => Err(nonsense(&other)),
        }
    }

    fn reply(&mut self, command: Command) -> Result<Reply, ClientError> {
        let length = length(&command);
        let command = Bytes::from(command);
        let beside = (command.len() - length) as u64;
        let mut reply = self.client.call(command);
        // Report the lengths that the user can influence: key and values without their encoding.
        if let Err(ClientError::TooLarge { size, limit, .. }) = &mut reply {
            *size = size.saturating_sub(beside);
            *limit = limit.saturating_sub(beside);
        }
        decode(&reply?)
    }
}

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

/// Decodes a reply.
fn decode(reply: &[u8]) -> Result<Reply, ClientError> {
    Ok(codec::decode_within::<Reply, { 2 * MAX_CONTENT }>(reply)?)
}

fn nonsense(reply: &Reply) -> ClientError {
    ClientError::Nonsense(format!("{reply:?}"))
}
