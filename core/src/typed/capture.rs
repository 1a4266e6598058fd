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

/// The rest of the check of a state at one log index. Later commands do not change its result.
pub(super) struct Captured<S>(Box<dyn FnOnce() -> Result<Checked<S>, String> + Send>);

/// The encoding of a state, and the result of [`Encoded::check`].
type Checked<S> = (Encoded, (u64, Option<S>));

impl<S: State + 'static> Captured<S> {
    /// A state that cannot be frozen will have changed by the time of the check, so this takes its
    /// encoding and its outline now. If the outline is too large for that, it does the whole check.
    pub(super) fn of(state: &S, comparison: Comparison) -> Captured<S> {
        let check = move |state: &S| {
            let encoded = Encoded::new(&[], state)?;
            let (content, outline) = (|| Content::of(state), || Outline::of(state));
            let checked = encoded.check(decode, comparison, content, outline)?;
            Ok((encoded, checked))
        };
        if let Some(frozen) = state.freeze() {
            return Captured(Box::new(move || check(&frozen)));
        }
        let Some(outline) = Outline::if_small(state) else {
            let checked = check(state);
            return Captured(Box::new(|| checked));
        };
        let (encoded, content) = (Encoded::outlined(state, &outline), outline.content);
        Captured(Box::new(move || {
            let encoded = encoded?;
            let checked = encoded.check(decode, comparison, || content, || outline)?;
            Ok((encoded, checked))
        }))
    }

    /// The state after a round trip through its encoding.
    pub(super) fn into_copy(self) -> Result<S, String> {
        let (encoded, (_, copy)) = self.0().map_err(unencodable::<S>)?;
        let decode = || decode(encoded.plain()).map_err(|why| unencodable::<S>(why.to_string()));
        copy.map_or_else(decode, Ok)
    }

    /// The bytes of a snapshot, which ends with a seal if `is_sealed`.
    pub(super) fn into_snapshot(self, is_sealed: bool) -> Result<Bytes, String> {
        let (encoded, (sum, _)) = self.0().map_err(unencodable::<S>)?;
        if is_sealed {
            return Ok(append_seal(encoded, sum, S::VERSION).into());
        }
        Ok(encoded.bytes.into())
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
