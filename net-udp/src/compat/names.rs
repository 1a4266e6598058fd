//! The former names of public items.

/// In the root of the crate.
pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::client::LastResponse as Heard;
}

/// In [`crate::codec`].
pub(crate) mod codec {
    #[doc(hidden)]
    pub use crate::codec::{
        Ack as Receipt, Fragment as Piece, MemberInfo as Listed, RequestBody as Ask,
    };
}
