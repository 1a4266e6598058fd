//! Keeps the module paths of earlier releases working, by re-exporting the renamed modules' items.

#![allow(
    missing_docs,
    reason = "each module only has the items of its replacement"
)]

#[deprecated(note = "renamed to `explore::interner`")]
pub mod known {
    pub use crate::event::*;
    pub use crate::interner::*;
    pub use crate::summary::MessageSummary as Told;
    pub use crate::summary::NodeSummary as Node;
    pub type Known = Interner;
    pub type Library<'a> = Cache<'a>;
    pub type Named<T> = Interned<T>;
}

#[deprecated(note = "renamed to `explore::canonical_name`")]
pub mod tape {
    pub use crate::canonical_name::*;
    pub type Tape = Recording;
}

#[deprecated(note = "renamed to `explore::counterexample`")]
pub mod trace {
    pub use crate::counterexample::*;
}

/// The former name of [`crate::invariants`].
pub mod laws {
    pub use crate::invariants::Transition as Look;
    pub use crate::invariants::*;
}
