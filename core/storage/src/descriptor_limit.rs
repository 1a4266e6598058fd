//! Recognizes errors that are caused by a limit on file descriptors, and supplies their remedy.
//!
//! The limit can make any `open` or `socket` call fail. The usual advice for that call, such as to
//! check the disk or to replace the node, would then be wrong.
//!
//! These functions look at an error's text, because [`io::ErrorKind`] has no variant for the limit,
//! and the error code is lost in wrappers such as that of tempfile. So use them only for messages.

use std::fmt::Display;
use std::io;

/// Some warnings forbid a restart, so this also names a remedy that needs none.
const OF_PROCESS: &str = "the process has reached its limit on open files: raise it with `prlimit` \
    on Linux while the process runs, and for its next start with `ulimit -n`, or with \
    `LimitNOFILE` under systemd";
const OF_SYSTEM: &str = "the system has reached its limit on open files: close some in other \
    programs, or raise it with the sysctl `fs.file-max` (`kern.maxfiles` on macOS)";
const OF_WINDOWS: &str = "the process has too many open files or sockets: close some";

/// The system's error codes, and the remedy for each.
const LIMITS: [(i32, &str); 2] = if cfg!(windows) {
    // ERROR_TOO_MANY_OPEN_FILES and WSAEMFILE.
    [(4, OF_WINDOWS), (10024, OF_WINDOWS)]
} else {
    // EMFILE and ENFILE.
    [(24, OF_PROCESS), (23, OF_SYSTEM)]
};

/// If the text of `error` reports a limit on file descriptors, returns how to raise that limit.
pub fn remedy(error: impl Display) -> Option<&'static str> {
    let text = error.to_string();
    let reports = |code| text.contains(&io::Error::from_raw_os_error(code).to_string());
    let limit = LIMITS.into_iter().find(|(code, _)| reports(*code));
    limit.map(|(_, remedy)| remedy)
}

/// The text of `error`, followed by any [`remedy`] that the text does not contain yet.
pub fn explain(error: impl Display) -> String {
    let text = error.to_string();
    match remedy(&text) {
        Some(remedy) if !text.contains(remedy) => format!("{text} ({remedy})"),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrapped_error_gets_the_remedy_for_its_limit_once() {
        for (code, advice) in LIMITS {
            let wrapped = format!("{} at path x", io::Error::from_raw_os_error(code));
            let explained = explain(io::Error::other(wrapped.clone()));
            assert_eq!(explained, format!("{wrapped} ({advice})"));
            assert_eq!(explain(&explained), explained);
        }
        assert_eq!(remedy(io::Error::from_raw_os_error(5)), None);
    }
}
