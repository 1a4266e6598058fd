//! Typed queries, and their bytes.
//!
//! A query is its encoded value. An answer is one byte for the outcome, and then its encoded value
//! or the text of an error.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoding::{TypedError, decode};
use super::state::{State, Typed};
use crate::codec;

const ANSWERED: u8 = 0;
const FAILED: u8 = 1;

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
pub trait Queryable: State {
    /// Its queries, usually an enum.
    type Query: Serialize + DeserializeOwned;
    /// What it returns for a query.
    type Answer: Serialize + DeserializeOwned;

    /// Answers a query. Commands wait until it returns.
    fn query(&self, query: Self::Query) -> Self::Answer;
}

impl<S: Queryable> Typed<S> {
    /// Answers the bytes of a query, for the reader of a transport. For other bytes it returns an
    /// error, which [`decode_answer`] reports.
    pub fn answer(&self, query: &[u8]) -> Bytes {
        let answer = match decode(query) {
            Ok(query) => codec::try_encode(&(ANSWERED, self.read(|state| state.query(query))))
                .map_err(|why| format!("the node cannot encode the answer: {why}")),
            Err(why) => Err(format!("the node cannot decode the query: {why}")),
        };
        let failed = |why: String| [&[FAILED], why.as_bytes()].concat();
        answer.unwrap_or_else(failed).into()
    }
}

/// The bytes of a query to a state of type `S`.
///
/// # Errors
/// [`TypedError::Unanswered`] if it cannot be encoded.
pub fn encode_query<S: Queryable>(query: &S::Query) -> Result<Bytes, TypedError> {
    let encoded = codec::try_encode(query).map(Bytes::from);
    encoded.map_err(|why| TypedError::Unanswered(format!("it cannot be encoded: {why}")))
}

/// The answer of a state of type `S`, from the bytes that [`Typed::answer`] returns.
///
/// # Errors
/// [`TypedError::Unanswered`].
pub fn decode_answer<S: Queryable>(answer: &[u8]) -> Result<S::Answer, TypedError> {
    let decoded = match answer {
        [ANSWERED, value @ ..] => {
            decode(value).map_err(|why| format!("the answer cannot be decoded: {why}"))
        }
        [FAILED, why @ ..] => Err(String::from_utf8_lossy(why).into_owned()),
        _ => Err("the reader of the node is not that of a typed state".into()),
    };
    decoded.map_err(TypedError::Unanswered)
}
