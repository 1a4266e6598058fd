//! Queries of a typed state.
//!
//! A query is encoded with `codec`, and sealed with its sender's version of the service. An answer
//! is a status byte, followed by the sealed value or an error message. It does not show which
//! version has answered, so an upgrade changes the bytes of no answer that stays the same.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoding::TypedError;
use super::limits::decode_limited;
use super::seal::{Sealed, decode, open_sealed, seal, seal_as};
use super::state::{State, Typed};
use crate::ReadError;
use crate::lock::catch_panic;

const FAILED: u8 = 1;
const ANSWERED: u8 = 2;

const NOT_RUN: &str = "the node's reader has a state that no node runs: give `typed_reader` a \
    clone of the `Typed` that the node gets";

/// A [`State`] that answers queries. A query changes nothing, and adds nothing to the log.
///
/// ```
/// use biglock::typed::{self, Queryable, Typed};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Add(u64);
/// # impl typed::Command for Add { type Reply = (); }
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Sum(u64);
/// # impl typed::State for Sum {
/// #     type Command = Add;
/// #     fn apply(&mut self, _: biglock::Applied, Add(number): Add) { self.0 += number }
/// # }
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Exceeds(u64);
///
/// impl Queryable for Sum {
///     type Query = Exceeds;
///     type Answer = bool;
///
///     fn query(&self, Exceeds(limit): Exceeds) -> bool {
///         self.0 > limit
///     }
/// }
///
/// // The steps of a client and a node.
/// let query = typed::encode_query::<Sum>(&Exceeds(2))?;
/// let answer = Typed::new(Sum(3)).answer(&query);
/// assert!(typed::decode_answer::<Sum>(&answer)?);
/// # Ok::<(), typed::TypedError>(())
/// ```
///
/// # During a rollout
///
/// Until the [upgrade](super#versions), the old version answers the queries that it can decode, if
/// it is `Queryable` too. So a query that keeps its types must also keep its meaning. The query and
/// its answer pass through their encoding, even in [`TypedNode::query`](super::TypedNode::query).
///
/// The new version answers all other queries. It also answers a new client that could not decode
/// the old version's answer. Both are slow for a large state, because the first such query after
/// each command converts a copy of the whole state.
pub trait Queryable: State {
    /// The type of this state's queries, usually an enum.
    type Query: Serialize + DeserializeOwned;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned;

    /// Answers a query. Commands wait until it returns. A panic fails only this query.
    fn query(&self, query: Self::Query) -> Self::Answer;
}

/// An earlier version of the service that answers queries.
pub(super) trait Answering: Send + Sync {
    fn version(&self) -> u16;
    fn is_in_force(&self) -> bool;
    /// The encoded answer. `None` if this version is not in force, or cannot decode the query or
    /// encode the answer. A panic of the query reaches the caller.
    fn try_answer(&self, query: &[u8]) -> Option<Vec<u8>>;
}

impl<S: Queryable> Answering for Typed<S> {
    fn version(&self) -> u16 {
        S::VERSION
    }

    fn is_in_force(&self) -> bool {
        self.read_in_force(|_| ()).is_some()
    }

    fn try_answer(&self, query: &[u8]) -> Option<Vec<u8>> {
        let query = open_foreign(query)?;
        let answer = self.read_in_force(|state| state.query(query))?;
        encode_answer::<S>(&answer).ok()
    }
}

/// Decodes a sealed value that another version may have written, with another type.
fn open_foreign<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    catch_panic(|| open_sealed(bytes, decode_limited).ok()).ok()?
}

fn encode_answer<S: Queryable>(answer: &S::Answer) -> Result<Vec<u8>, String> {
    seal(&[ANSWERED], answer, decode::<S::Answer>)
}

fn panicked(why: String) -> String {
    format!("the query panicked: {why}")
}

impl<S: Queryable> Typed<S> {
    /// Answers an encoded query; call it from a transport's read handler. If the query cannot be
    /// decoded or panics, the result is an encoded error, which [`decode_answer`] reports. Every
    /// query gets such an error after a command has panicked.
    pub fn answer(&self, query: &[u8]) -> Bytes {
        let earlier = catch_panic(|| self.answer_as_earlier(query)).map_err(panicked);
        let answer = earlier
            .transpose()
            .unwrap_or_else(|| self.answer_as_latest(query));
        let failed = |why: String| [&[FAILED], why.as_bytes()].concat();
        answer.unwrap_or_else(failed).into()
    }

    /// [`answer`](Typed::answer) as a transport's read handler. It fails unless a node runs this
    /// state.
    #[doc(hidden)]
    pub fn into_reader(self) -> impl Fn(&[u8]) -> Bytes {
        let is_run = self.reuse().reader_check();
        move |query| {
            if is_run() {
                self.answer(query)
            } else {
                [&[FAILED], NOT_RUN.as_bytes()].concat().into()
            }
        }
    }

    /// Answers a query of this program. Fails like `read_intact`.
    pub(super) fn query_intact(&self, query: S::Query) -> Result<S::Answer, ReadError> {
        let earlier = self.earlier_in_force().and_then(|earlier| {
            Self::open_earlier(&earlier.try_answer(&encode_query::<S>(&query).ok()?)?)
        });
        earlier.map_or_else(|| self.read_intact(|state| state.query(query)), Ok)
    }

    /// The version in force, if it is an earlier one that answers queries.
    fn earlier_in_force(&self) -> Option<&dyn Answering> {
        let mut versions = self.answering().iter().map(|version| &**version);
        versions.find(|version| version.is_in_force())
    }

    /// An earlier version's answer, if it has the same value as an answer of `S`.
    fn open_earlier(answer: &[u8]) -> Option<S::Answer> {
        open_foreign(answer.strip_prefix(&[ANSWERED])?)
    }

    /// The answer of an earlier version in force, unless a newer client needs another type.
    fn answer_as_earlier(&self, query: &[u8]) -> Option<Vec<u8>> {
        let earlier = self.earlier_in_force()?;
        let is_client_newer = Sealed::of(query)?.versions.oldest > earlier.version();
        let answer = earlier.try_answer(query)?;
        (!is_client_newer || Self::open_earlier(&answer).is_some()).then_some(answer)
    }

    /// The answer of `S`, from a converted copy of the state if an earlier version is in force.
    fn answer_as_latest(&self, query: &[u8]) -> Result<Vec<u8>, String> {
        let query = open_sealed(query, decode_limited)
            .map_err(|why| format!("the node cannot decode this query: {why}"))?;
        let answer = catch_panic(|| self.read_intact(|state| state.query(query)));
        let answer = answer.map_err(panicked)?.map_err(|why| why.to_string())?;
        encode_answer::<S>(&answer)
            .map_err(|why| format!("the node cannot encode the answer: {why}"))
    }
}

/// Encodes a query for a state of type `S`.
///
/// # Errors
/// [`TypedError::Unanswered`] if it cannot be encoded.
pub fn encode_query<S: Queryable>(query: &S::Query) -> Result<Bytes, TypedError> {
    let encoded = seal_as(S::VERSION, &[], query, decode_limited::<S::Query>).map(Bytes::from);
    encoded.map_err(|why| TypedError::Unanswered(format!("it cannot be encoded: {why}")))
}

/// Decodes the answer of a state of type `S`, from the bytes that [`Typed::answer`] returns.
///
/// # Errors
/// [`TypedError::Unanswered`].
pub fn decode_answer<S: Queryable>(answer: &[u8]) -> Result<S::Answer, TypedError> {
    let decoded = match answer {
        [ANSWERED, value @ ..] => {
            open_sealed(value, decode).map_err(|why| format!("the answer cannot be decoded: {why}"))
        }
        [FAILED, why @ ..] => Err(String::from_utf8_lossy(why).into_owned()),
        _ => Err("the reader of the node is not that of a typed state".into()),
    };
    decoded.map_err(TypedError::Unanswered)
}
