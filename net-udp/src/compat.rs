//! What exists only for the programs and the nodes of earlier releases.

/// Former names in the root of the crate.
pub(crate) mod root_names {
    pub use crate::client::LastResponse as Heard;
}

/// Former names in [`crate::codec`].
pub(crate) mod codec_names {
    pub use crate::codec::{Ack as Receipt, MemberInfo as Listed, RequestBody as Ask};
}
