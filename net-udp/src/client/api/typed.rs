//! A client for a [typed](biglock::typed) state.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use biglock::typed::{self, Command, Operation, Queryable, State, Typed, TypedError};
use bytes::Bytes;
use thiserror::Error;

use super::future::{ClientFuture, Mode};
use super::handle::Client;
use super::watch::Watch;
use crate::client::config::ClientConfig;
use crate::client::error::ClientError;
use crate::client::queue::calls::Kind;

/// A reader that answers the queries of a [`TypedClient`]. Pass it to
/// [`UdpTransport::with_reader`](crate::UdpTransport::with_reader), and a clone of `state` to the
/// node. Queries fail if no node runs that state.
pub fn typed_reader<S: Queryable + 'static>(
    state: Typed<S>,
) -> impl Fn(&[u8]) -> Bytes + Send + Sync + 'static {
    state.into_reader()
}

/// A client of a cluster whose state has the type `S`. It accepts only that state's commands and
/// queries. Like a [`Client`], it serves any number of threads and tasks.
///
/// A call or query fails if its types are not those that the nodes run.
///
/// ```
/// use biglock::typed::Queryable;
/// use biglock_udp::{TypedClient, TypedClientError};
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Add(u64);
/// # impl biglock::typed::Command for Add { type Reply = (); }
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Exceeds(u64);
///
/// async fn add<Sum>(client: &TypedClient<Sum>) -> Result<bool, TypedClientError>
/// where
///     Sum: Queryable<Command = Add, Query = Exceeds, Answer = bool> + 'static,
/// {
///     client.call_async(&Add(2)).await?; // exactly once
///     client.query_async(Exceeds(1)).await // linearizable
/// }
/// ```
///
/// A command of another type does not compile:
///
/// ```compile_fail,E0308
/// # use biglock::typed::{Command, State};
/// # use biglock_udp::TypedClient;
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Add(u64);
/// # impl Command for Add { type Reply = (); }
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Subtract(u64);
/// # impl Command for Subtract { type Reply = (); }
/// fn subtract<Sum: State<Command = Add>>(client: &TypedClient<Sum>) {
///     let _ = client.call(&Subtract(2));
/// }
/// ```
///
/// Nor does a query of another type:
///
/// ```compile_fail,E0308
/// # use biglock::typed::Queryable;
/// # use biglock_udp::TypedClient;
/// # struct Exceeds(u64);
/// fn ask<Sum>(client: &TypedClient<Sum>)
/// where
///     Sum: Queryable<Query = Exceeds, Answer = bool> + 'static,
/// {
///     let _ = client.query(1_u64);
/// }
/// ```
pub struct TypedClient<S> {
    client: Client,
    state: PhantomData<fn(S)>,
}

impl<S: State> TypedClient<S> {
    /// Creates a client; see [`Client::connect`].
    ///
    /// # Errors
    /// See [`Client::connect`].
    pub fn connect(config: ClientConfig) -> Result<TypedClient<S>, ClientError> {
        Client::connect(config).map(TypedClient::from)
    }

    /// Runs a command exactly once, and returns its reply; see [`Client::call`].
    ///
    /// # Errors
    /// If there is no reply. [`TypedClientError::may_have_run`] shows whether the command may have
    /// run.
    pub fn call(&self, command: &S::Command) -> Result<Reply<S>, TypedClientError> {
        let (command, decode) = (typed::encode(command), typed::decode_reply::<S::Command>);
        Mode::block(|mode| self.run(mode, Kind::Command, command, decode))
    }

    /// The async version of [`call`](TypedClient::call).
    #[track_caller]
    pub fn call_async(&self, command: &S::Command) -> ClientFuture<Reply<S>, TypedClientError>
    where
        S: 'static,
    {
        self.command_future(typed::encode(command), typed::decode_reply::<S::Command>)
    }

    /// Like [`call`](TypedClient::call), for an [`Operation`] with its own result type.
    ///
    /// # Errors
    /// See [`call`](TypedClient::call).
    pub fn call_op<O>(&self, operation: O) -> Result<O::Output, TypedClientError>
    where
        O: Operation<S::Command, Reply<S>>,
    {
        let command = typed::encode(&operation.into_request());
        Mode::block(|mode| self.run(mode, Kind::Command, command, typed::reply_of::<_, O>))
    }

    /// The async version of [`call_op`](TypedClient::call_op).
    #[track_caller]
    pub fn call_op_async<O>(&self, operation: O) -> ClientFuture<O::Output, TypedClientError>
    where
        S: 'static,
        O: Operation<S::Command, Reply<S>, Output: 'static>,
    {
        let command = typed::encode(&operation.into_request());
        self.command_future(command, typed::reply_of::<_, O>)
    }

    /// Like [`TypedNode::upgrade`](typed::TypedNode::upgrade).
    ///
    /// # Errors
    /// [`TypedError::NotUpgraded`], or if there is no reply. It is always safe to call it again.
    pub fn upgrade(&self) -> Result<(), TypedClientError> {
        let request = Ok(typed::encode_upgrade(S::VERSION));
        Mode::block(|mode| self.run(mode, Kind::Command, request, typed::decode_upgrade))
    }

    /// The async version of [`upgrade`](TypedClient::upgrade).
    #[track_caller]
    pub fn upgrade_async(&self) -> ClientFuture<(), TypedClientError>
    where
        S: 'static,
    {
        let request = Ok(typed::encode_upgrade(S::VERSION));
        self.command_future(request, typed::decode_upgrade)
    }

    /// Returns a clone with another timeout; see [`Client::with_timeout`].
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> TypedClient<S> {
        self.client.with_timeout(timeout).into()
    }

    /// Waits for the calls of all clones, and closes the session; see [`Client::close`].
    ///
    /// # Errors
    /// See [`Client::close`].
    pub fn close(&self) -> Result<(), ClientError> {
        self.client.close()
    }

    /// The async version of [`close`](TypedClient::close).
    pub fn close_async(&self) -> ClientFuture<()> {
        self.client.close_async()
    }

    /// The underlying untyped client, for membership changes, backups and leadership transfers.
    pub fn client(&self) -> &Client {
        &self.client
    }

    #[track_caller]
    fn command_future<T: 'static>(
        &self,
        command: Result<Bytes, TypedError>,
        decode: fn(&[u8]) -> Result<T, TypedError>,
    ) -> ClientFuture<T, TypedClientError>
    where
        S: 'static,
    {
        self.client.command_future(move |client, mode| {
            Self::from(client).run(mode, Kind::Command, command, decode)
        })
    }

    /// Starts an encoded call. Whoever polls the future decodes the result.
    fn run<T>(
        &self,
        mode: Mode,
        kind: Kind,
        encoded: Result<Bytes, TypedError>,
        decode: fn(&[u8]) -> Result<T, TypedError>,
    ) -> impl Future<Output = Result<T, TypedClientError>> + Send + Sync + use<S, T> {
        let call = encoded.map(|bytes| self.client.start(mode, kind, bytes));
        async move { Ok(decode(&call?.await?)?) }
    }
}

type Reply<S> = <<S as State>::Command as Command>::Reply;

impl<S: Queryable> TypedClient<S> {
    /// Runs a linearizable query on any node; see [`Client::read`]. The nodes need a
    /// [`typed_reader`].
    ///
    /// # Errors
    /// If there is no answer in time, or the node has no reader or cannot decode the query.
    pub fn query(&self, query: S::Query) -> Result<S::Answer, TypedClientError> {
        let query = typed::encode_query::<S>(&query);
        Mode::block(|mode| self.run(mode, Kind::Read, query, typed::decode_answer::<S>))
    }

    /// The async version of [`query`](TypedClient::query).
    pub fn query_async(&self, query: S::Query) -> ClientFuture<S::Answer, TypedClientError>
    where
        S: 'static,
    {
        let query = typed::encode_query::<S>(&query);
        self.client.future(|client, mode| {
            Self::from(client).run(mode, Kind::Read, query, typed::decode_answer::<S>)
        })
    }

    /// Creates a [`Watch`], which waits until the answer to a [`query`](TypedClient::query)
    /// changes.
    pub fn watch(&self, query: S::Query) -> Watch<S::Answer, TypedClientError> {
        let query = typed::encode_query::<S>(&query);
        let decode = |answer: Bytes| Ok(typed::decode_answer::<S>(&answer)?);
        Watch::new(&self.client, move || Ok(query.clone()?), decode)
    }

    /// Like [`query`](TypedClient::query), for an [`Operation`] with its own result type.
    ///
    /// # Errors
    /// See [`query`](TypedClient::query).
    pub fn query_op<O>(&self, operation: O) -> Result<O::Output, TypedClientError>
    where
        O: Operation<S::Query, S::Answer>,
    {
        let query = typed::encode_query::<S>(&operation.into_request());
        Mode::block(|mode| self.run(mode, Kind::Read, query, typed::answer_of::<S, O>))
    }

    /// The async version of [`query_op`](TypedClient::query_op).
    pub fn query_op_async<O>(&self, operation: O) -> ClientFuture<O::Output, TypedClientError>
    where
        S: 'static,
        O: Operation<S::Query, S::Answer, Output: 'static>,
    {
        let query = typed::encode_query::<S>(&operation.into_request());
        let decode: fn(&[u8]) -> _ = typed::answer_of::<S, O>;
        (self.client)
            .future(move |client, mode| Self::from(client).run(mode, Kind::Read, query, decode))
    }

    /// Like [`watch`](TypedClient::watch), for an [`Operation`] with its own result type.
    pub fn watch_op<O>(&self, operation: O) -> Watch<O::Output, TypedClientError>
    where
        O: Operation<S::Query, S::Answer>,
    {
        let query = typed::encode_query::<S>(&operation.into_request());
        let decode = |answer: Bytes| Ok(typed::answer_of::<S, O>(&answer)?);
        Watch::new(&self.client, move || Ok(query.clone()?), decode)
    }
}

impl<S> Clone for TypedClient<S> {
    fn clone(&self) -> TypedClient<S> {
        self.client.clone().into()
    }
}

impl<S> From<Client> for TypedClient<S> {
    fn from(client: Client) -> TypedClient<S> {
        let state = PhantomData;
        TypedClient { client, state }
    }
}

impl<S> fmt::Debug for TypedClient<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TypedClient").field(&self.client).finish()
    }
}

/// Why a call of a [`TypedClient`] failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TypedClientError {
    /// The request failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A value could not be encoded or decoded.
    #[error(transparent)]
    Typed(#[from] TypedError),
}

impl TypedClientError {
    /// Whether the cluster may have run the command, or may still run it.
    pub fn may_have_run(&self) -> bool {
        match self {
            TypedClientError::Client(why) => why.may_have_run(),
            TypedClientError::Typed(why) => why.may_have_run(),
        }
    }
}
