//! Takes a state out of its lock, so that commands can run while it is encoded and checked.

use std::any::type_name;
use std::io::{self, Write};

use bytes::Bytes;

use super::content::Content;
use super::outline::Outline;
use super::round_trip::{Comparison, Encoded};
use super::seal::{append_seal, decode};
use super::state::State;
use crate::FrozenState;
use crate::node::decoding::Report;

/// A state at one log index. Later commands do not change it.
pub(super) enum Captured<S> {
    /// The result of [`State::freeze`].
    Frozen(S),
    /// The encoding of a state that cannot be frozen. The original will have changed by the time
    /// of the check, so its outline cannot wait until the check needs it.
    Encoded(Box<Result<(Encoded, Outline), String>>),
}

impl<S: State> Captured<S> {
    pub(super) fn of(state: &S) -> Captured<S> {
        let encode = || Captured::Encoded(Encoded::with_outline(state).into());
        state.freeze().map_or_else(encode, Captured::Frozen)
    }

    /// The state after a round trip through its encoding.
    pub(super) fn into_copy(self, comparison: Comparison) -> Result<S, String> {
        let copy = self.check(comparison).and_then(|(encoded, (_, copy))| {
            copy.map_or_else(
                || decode(encoded.plain()).map_err(|why| why.to_string()),
                Ok,
            )
        });
        copy.map_err(unencodable::<S>)
    }

    /// The bytes of a snapshot, which ends with a seal if `is_sealed`.
    pub(super) fn into_snapshot(self, is_sealed: bool) -> Result<Bytes, String> {
        let (encoded, (sum, _)) = self.check(Comparison::Content).map_err(unencodable::<S>)?;
        if is_sealed {
            return Ok(append_seal(encoded, sum, S::VERSION).into());
        }
        Ok(encoded.bytes.into())
    }

    /// Returns the encoding, and the result of [`Encoded::check`].
    fn check(self, comparison: Comparison) -> Result<(Encoded, (u64, Option<S>)), String> {
        match self {
            Captured::Frozen(state) => {
                let encoded = Encoded::new(&[], &state)?;
                let (content, outline) = (|| Content::of(&state), || Outline::of(&state));
                let checked = encoded.check(decode, comparison, content, outline)?;
                Ok((encoded, checked))
            }
            Captured::Encoded(encoded) => {
                let (encoded, outline) = (*encoded)?;
                let content = outline.content;
                let checked = encoded.check(decode, comparison, || content, || outline)?;
                Ok((encoded, checked))
            }
        }
    }
}

fn unencodable<S>(why: String) -> String {
    let name = type_name::<S>();
    let remedy = "see the limits of the encoding in `biglock::typed`, such as skipped variants";
    format!("`{name}` does not survive encoding: {why} ({remedy})")
}

/// The work that turns a captured state into the bytes of its snapshot.
pub(super) type FinishSnapshot = Box<dyn FnOnce() -> Result<Bytes, String> + Send>;

/// Finishes a snapshot on the thread that writes it.
pub(super) struct FrozenTyped(pub(super) Option<FinishSnapshot>);

impl FrozenState for FrozenTyped {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        let finish = self.0.take().expect("a frozen state is written only once");
        // A wrapper may replace the error, so the node gets a report as well.
        let snapshot = finish().inspect_err(|why| Report::Unencodable(why.clone()).send());
        // A stopping node can abandon the snapshot only between two writes.
        (snapshot.map_err(io::Error::other)?.chunks(1 << 20))
            .try_for_each(|chunk| output.write_all(chunk))
    }
}
