//! The former names of public items.

/// In the root of the crate.
pub(crate) mod root {
    pub use crate::client::LastResponse as Heard;
}

/// In [`crate::codec`].
pub(crate) mod codec {
    pub use crate::codec::{
        Ack as Receipt, Fragment as Piece, MemberInfo as Listed, RequestBody as Ask,
    };
}
