//! [`TypedNode`]: a node whose type names its state.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Poll, ready};

use super::encoding::{TypedError, encode};
use super::proposal::{Pending, TypedProposal};
use super::query::Queryable;
use super::state::{State, Typed};
use crate::{Config, Node, ReadError, SessionRequest, StartError, Storage, Transport};

/// A running node with a state of type `S`. It accepts only the commands and queries of that state.
/// [`node`](TypedNode::node) has the calls that do not depend on the state. Dropping the handle
/// shuts the node down.
///
/// ```
/// # use biglock::typed::{Command, Queryable, State, Typed, TypedNode};
/// # use biglock::{Applied, Config, LocalNetwork, MemoryStorage};
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Serialize, Deserialize)] struct Add(u64);
/// # impl Command for Add { type Reply = (); }
/// # #[derive(Serialize, Deserialize)] struct Exceeds(u64);
/// # #[derive(Serialize, Deserialize)] struct Sum(u64);
/// # impl State for Sum {
/// #     type Command = Add;
/// #     fn apply(&mut self, _: Applied, Add(number): Add) { self.0 += number }
/// # }
/// # impl Queryable for Sum {
/// #     type Query = Exceeds;
/// #     type Answer = bool;
/// #     fn query(&self, Exceeds(limit): Exceeds) -> bool { self.0 > limit }
/// # }
/// # let (config, transport) = (Config::new(1, [1]), LocalNetwork::new().transport(1));
/// // `Sum` has the command `Add`, and the query `Exceeds`.
/// let node: TypedNode<Sum> =
///     TypedNode::start(config, MemoryStorage::new(), transport, Typed::new(Sum(0)))?;
/// node.node().wait_for_leader(std::time::Duration::from_secs(10))?;
/// node.propose(&Add(2))?.wait()?;
/// assert!(node.query(Exceeds(1))?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// The bytes of `Subtract(2)` are those of `Add(2)`, so a node would run the wrong command. Here it
/// does not compile:
///
/// ```compile_fail,E0308
/// # use biglock::typed::{Command, State, TypedNode};
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Subtract(u64);
/// # impl Command for Subtract { type Reply = (); }
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Add(u64);
/// # impl Command for Add { type Reply = (); }
///
/// fn subtract<Sum: State<Command = Add>>(node: &TypedNode<Sum>) {
///     let _ = node.propose(&Subtract(2));
/// }
/// ```
///
/// Nor does a query of another type, in blocking or in async code:
///
/// ```compile_fail,E0308
/// # use biglock::typed::{Queryable, TypedNode};
/// # struct Exceeds(u64);
/// async fn ask<Sum: Queryable<Query = Exceeds>>(node: &TypedNode<Sum>) {
///     let _ = node.query_async(1_u64).await;
/// }
/// ```
///
/// Only [`start`](TypedNode::start) creates a handle, so its type is that of the running state:
///
/// ```compile_fail,E0308
/// # use biglock::typed::{State, Typed, TypedNode};
/// # use biglock::{Config, LocalTransport, MemoryStorage};
/// fn start<Sum: State, Stock: State>(transport: LocalTransport, sum: Typed<Sum>) {
///     let (config, storage) = (Config::new(1, [1]), MemoryStorage::new());
///     let _ = TypedNode::<Stock>::start(config, storage, transport, sum);
/// }
/// ```
pub struct TypedNode<S> {
    node: Node,
    state: Typed<S>,
}

impl<S: State + 'static> TypedNode<S> {
    /// As [`Node::start`].
    ///
    /// # Errors
    /// See there.
    pub fn start(
        config: Config,
        storage: impl Storage + 'static,
        transport: impl Transport + 'static,
        state: Typed<S>,
    ) -> Result<TypedNode<S>, StartError> {
        let node = Node::start(config, storage, transport, state.clone())?;
        Ok(TypedNode { node, state })
    }
}

impl<S: State> TypedNode<S> {
    /// The node, for its status, its members, sessions and the shutdown. It checks no types.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The state of this node, for reads that may lag.
    pub fn state(&self) -> &Typed<S> {
        &self.state
    }

    /// As [`Node::propose`]. Wait for the result, or await it.
    ///
    /// # Errors
    /// [`TypedError::Unencodable`] or [`TypedError::Propose`]. The command is in no log then.
    pub fn propose(&self, command: &S::Command) -> Result<TypedProposal<S::Command>, TypedError> {
        self.node.propose_typed(command)
    }

    /// As [`Node::propose_all`]. If a command cannot be encoded, none is proposed.
    pub fn propose_all(
        &self,
        commands: &[S::Command],
    ) -> (Vec<TypedProposal<S::Command>>, Result<(), TypedError>) {
        let encoded: Result<Vec<_>, _> = commands.iter().map(encode).collect();
        let (proposals, result) = match encoded {
            Ok(commands) => self.node.propose_all(commands),
            Err(why) => return (Vec::new(), Err(why)),
        };
        let pending = proposals.into_iter().map(Pending::Command);
        let proposals = pending.map(TypedProposal::of).collect();
        (proposals, result.map_err(TypedError::Propose))
    }

    /// Runs a command at most once, as [`Node::call`] does with a [`SessionRequest::Call`] that has
    /// these fields. Open and close the session through [`node`](TypedNode::node).
    ///
    /// # Errors
    /// As [`propose`](TypedNode::propose).
    pub fn call(
        &self,
        session: u64,
        sequence: u64,
        seen: u64,
        command: &S::Command,
    ) -> Result<TypedProposal<S::Command>, TypedError> {
        let call = self.node.call(SessionRequest::Call {
            session,
            sequence,
            seen,
            command: encode(command)?,
        })?;
        Ok(TypedProposal::of(Pending::Call(call)))
    }

    /// Reads the state after a [`Node::read_barrier`], so the read is linearizable, on any node.
    /// Commands wait while `read` runs.
    ///
    /// # Errors
    /// Those of the barrier.
    pub fn read<R>(&self, read: impl FnOnce(&S) -> R) -> Result<R, ReadError> {
        self.node.read_barrier()?;
        Ok(self.state.read(read))
    }

    /// As [`read`](TypedNode::read), for async code. The barrier begins with this call. The task
    /// that polls the future runs `read`, and first waits for a command or a snapshot in progress.
    ///
    /// # Errors
    /// Those of the barrier.
    pub fn read_async<R, F: FnOnce(&S) -> R>(
        &self,
        read: F,
    ) -> impl Future<Output = Result<R, ReadError>> + use<S, R, F> {
        let (mut barrier, state) = (self.node.read_barrier_async(), self.state.clone());
        let mut read = Some(read);
        poll_fn(move |context| {
            ready!(Pin::new(&mut barrier).poll(context))?;
            let read = read.take().expect("a future is not polled after its end");
            Poll::Ready(Ok(state.read(read)))
        })
    }
}

impl<S: Queryable> TypedNode<S> {
    /// Answers a query by a linearizable [`read`](TypedNode::read).
    ///
    /// # Errors
    /// Those of [`Node::read_barrier`].
    pub fn query(&self, query: S::Query) -> Result<S::Answer, ReadError> {
        self.read(|state| state.query(query))
    }

    /// As [`query`](TypedNode::query), for async code.
    ///
    /// # Errors
    /// Those of [`Node::read_barrier`].
    pub fn query_async(
        &self,
        query: S::Query,
    ) -> impl Future<Output = Result<S::Answer, ReadError>> + use<S> {
        self.read_async(|state| state.query(query))
    }
}

impl<S> fmt::Debug for TypedNode<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TypedNode").finish_non_exhaustive()
    }
}
