//! Decodes the values of release 0.1.0, whose `Batch` had fewer fields.
//!
//! The bytes name no release, and a batch may be anywhere within a user's type. But one call has
//! encoded the whole value, so all its batches have the same layout. Therefore a value with a
//! batch is decoded with the current layout, and again with the former one if that fails.

use std::cell::Cell;

/// How this thread decodes a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    Current,
    /// That of release 0.1.0.
    Former,
    /// Not at all: the decoder only finds out whether the value contains one.
    Search,
    /// The search has found one.
    Found,
}

thread_local! {
    /// serde passes no context to a field.
    pub static LAYOUT: Cell<Layout> = const { Cell::new(Layout::Current) };
}

/// Decodes a value with `read`. If it contains a batch, tries each layout with `read_limited`,
/// which must limit its allocations: with the wrong layout, it takes arbitrary bytes for lengths.
///
/// If no layout fits, the error is that of the current one.
pub(crate) fn with_either_layout<T, E>(
    read: impl Fn() -> Result<T, E>,
    read_limited: impl Fn() -> Result<T, E>,
) -> Result<T, E> {
    let _restore = Restore(LAYOUT.replace(Layout::Search));
    let without_batch = read();
    if LAYOUT.replace(Layout::Current) != Layout::Found {
        return without_batch;
    }
    read_limited().or_else(|why| {
        LAYOUT.set(Layout::Former);
        read_limited().map_err(|_| why)
    })
}

/// Restores the layout, also after a panic. A user's `Deserialize` may itself decode a value.
struct Restore(Layout);

impl Drop for Restore {
    fn drop(&mut self) {
        LAYOUT.set(self.0);
    }
}
