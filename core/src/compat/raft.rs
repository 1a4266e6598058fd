//! The former names of methods of the protocol.

#![allow(missing_docs, reason = "the documentation is at the current name")]

use crate::raft::Body;

#[doc(hidden)]
impl Body {
    pub fn request(&self) -> &Body {
        self.inner()
    }

    pub fn request_mut(&mut self) -> &mut Body {
        self.inner_mut()
    }
}
