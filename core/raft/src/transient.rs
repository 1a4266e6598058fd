//! Data that is no part of the state of the protocol.

use std::fmt;
use std::hash::{Hash, Hasher};

/// A value that follows from other fields, or only waits to be freed. It is neither compared nor
/// hashed, so the equality of states does not depend on it.
#[derive(Clone, Default)]
pub(super) struct Transient<T>(pub(super) T);

impl<T> PartialEq for Transient<T> {
    fn eq(&self, _: &Transient<T>) -> bool {
        true
    }
}

impl<T> Eq for Transient<T> {}

impl<T> Hash for Transient<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl<T> fmt::Debug for Transient<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
