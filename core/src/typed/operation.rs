//! A command or query with its own result type.

use std::any::type_name;

use super::encoding::{Command, TypedError, decode_reply};
use super::query::{Queryable, decode_answer};

/// One kind of command or query, and the type of its result.
///
/// All commands of a state have one type, and so do all their replies. An operation converts itself
/// to that `Request` type, and picks its result from the `Reply`, so that its callers need no
/// `match`. For a query, the two types are the state's query and answer. Only they are encoded, so
/// an operation changes no bytes, and needs no new [version](super#versions).
///
/// Pass an operation to [`TypedNode::propose_op`](super::TypedNode::propose_op), or to `call_op`,
/// `query_op` or `watch_op` of a `TypedClient`.
///
/// ```
/// use biglock::typed::{Command, Operation};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// enum Request {
///     Push(String),
///     Pop,
/// }
///
/// #[derive(Serialize, Deserialize)]
/// enum Reply {
///     Length(usize),
///     Popped(Option<String>),
/// }
///
/// impl Command for Request {
///     type Reply = Reply;
/// }
///
/// struct Push(String);
///
/// impl Operation<Request, Reply> for Push {
///     type Output = usize;
///
///     fn into_request(self) -> Request {
///         Request::Push(self.0)
///     }
///
///     fn output(reply: Reply) -> Option<usize> {
///         let Reply::Length(length) = reply else { return None };
///         Some(length)
///     }
/// }
///
/// # use biglock::typed::{State, Typed, TypedNode};
/// # use biglock::{Applied, Config, LocalNetwork, MemoryStorage};
/// # #[derive(Serialize, Deserialize)] struct Stack(Vec<String>);
/// # impl State for Stack {
/// #     type Command = Request;
/// #     fn apply(&mut self, _: Applied, request: Request) -> Reply {
/// #         let Request::Push(job) = request else { return Reply::Popped(self.0.pop()) };
/// #         self.0.push(job);
/// #         Reply::Length(self.0.len())
/// #     }
/// # }
/// # let (config, transport) = (Config::new(1, [1]), LocalNetwork::new().transport(1));
/// # let stack = Typed::new(Stack(Vec::new()));
/// # let node = TypedNode::start(config, MemoryStorage::new(), transport, stack)?;
/// # node.node().wait_for_leader(std::time::Duration::from_secs(10))?;
/// let length: usize = node.propose_op(Push("print".into()))?.wait()?;
/// # assert_eq!(length, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait Operation<Request, Reply> {
    /// The result of this operation.
    type Output;

    /// The command or query to send.
    fn into_request(self) -> Request;

    /// The result in `reply`. Return `None` for a reply that belongs to another operation. A
    /// command then fails with [`TypedError::UnreadableReply`], and a query with
    /// [`TypedError::Unanswered`].
    fn output(reply: Reply) -> Option<Self::Output>;
}

/// A command is an operation whose result is the whole reply.
impl<C: Command> Operation<C, C::Reply> for C {
    type Output = C::Reply;

    fn into_request(self) -> C {
        self
    }

    fn output(reply: C::Reply) -> Option<C::Reply> {
        Some(reply)
    }
}

/// Like [`decode_reply`], for the operation `O`. For `biglock-udp`.
#[doc(hidden)]
pub fn reply_of<C: Command, O: Operation<C, C::Reply>>(
    reply: &[u8],
) -> Result<O::Output, TypedError> {
    O::output(decode_reply::<C>(reply)?).ok_or_else(|| TypedError::UnreadableReply(rejected::<O>()))
}

/// Like [`decode_answer`], for the operation `O`. For `biglock-udp`.
#[doc(hidden)]
pub fn answer_of<S: Queryable, O: Operation<S::Query, S::Answer>>(
    answer: &[u8],
) -> Result<O::Output, TypedError> {
    O::output(decode_answer::<S>(answer)?).ok_or_else(|| TypedError::Unanswered(rejected::<O>()))
}

fn rejected<O>() -> String {
    format!("`{}::output` has rejected the result", type_name::<O>())
}
