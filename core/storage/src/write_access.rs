//! Recognizes writes that were refused because of permissions or a read-only file system, and
//! supplies their remedy. The usual advice for a failed write, to free disk space, would not help.
//!
//! Like [`descriptor_limit`], this looks at an error's text, because wrappers lose the error code.
//! So use it only for messages.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use crate::descriptor_limit;

const DENIED: &str = "let this user create, write and delete files in the directory, for example \
    with `chown` or `chmod`";
pub(crate) const READ_ONLY: &str = "the file system is read-only: mount it for writing, but check \
    the disk first if the system made it read-only after an error";

/// If the text of `error` reports a lack of write access, returns how to grant it.
pub fn remedy(error: impl Display) -> Option<&'static str> {
    let text = error.to_string();
    let (_, rest) = text.rsplit_once("(os error ")?;
    let (code, _) = rest.split_once(')')?;
    match io::Error::from_raw_os_error(code.parse().ok()?).kind() {
        ErrorKind::PermissionDenied => Some(DENIED),
        ErrorKind::ReadOnlyFilesystem => Some(READ_ONLY),
        _ => None,
    }
}

/// Returns the advice for a running node's warning about a failed write, if `error` reports a lack
/// of write access or a limit on file descriptors. For any other error it returns `None`, and the
/// caller advises checking the disk instead.
pub fn remedy_for_warning(error: impl Display) -> Option<&'static str> {
    remedy(&error).or_else(|| descriptor_limit::remedy(&error))
}

/// The text of a failed write's `error`, followed by any [`remedy_for_warning`].
pub fn explain(error: impl Display) -> String {
    match remedy(&error) {
        Some(remedy) => format!("{error} ({remedy})"),
        None => descriptor_limit::explain(error),
    }
}
