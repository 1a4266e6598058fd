//! Retries file operations that fail on Windows while another program has the file open. Virus
//! scanners and indexers briefly open every new file.

use std::io;
use std::thread;
use std::time::Duration;

/// Windows also returns this error if a rename's target is open, or a file's deletion is pending.
const ACCESS_DENIED: i32 = 5;
const SHARING_VIOLATION: i32 = 32;

/// The number of retries. The backoff starts at 1 ms and doubles, for about two seconds in total.
const PAUSES: u32 = 11;

/// Runs `call`, and on Windows retries it while another program holds the file open. A refused call
/// must have no side effects.
#[allow(
    clippy::disallowed_methods,
    reason = "no event reports that another program has closed a file"
)]
pub(super) fn when_released<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    if cfg!(windows) {
        repeat(call, thread::sleep)
    } else {
        call()
    }
}

fn repeat<T>(
    mut call: impl FnMut() -> io::Result<T>,
    mut pause: impl FnMut(Duration),
) -> io::Result<T> {
    for number in 0..PAUSES {
        match call() {
            Err(why) if matches!(why.raw_os_error(), Some(ACCESS_DENIED | SHARING_VIOLATION)) => {
                pause(Duration::from_millis(1 << number));
            }
            result => return result,
        }
    }
    call()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error, and the milliseconds of all pauses, if the first calls fail with these codes.
    fn after(codes: &[i32]) -> (Option<i32>, u128) {
        let mut errors = codes.iter().copied().map(io::Error::from_raw_os_error);
        let mut paused = Duration::ZERO;
        let result = repeat(|| errors.next().map_or(Ok(()), Err), |time| paused += time);
        let code = result.err().and_then(|why| why.raw_os_error());
        (code, paused.as_millis())
    }

    #[test]
    fn only_a_refused_call_is_repeated_and_only_for_two_seconds() {
        const DISK_FULL: i32 = 112;
        assert_eq!(after(&[]), (None, 0));
        assert_eq!(after(&[DISK_FULL]), (Some(DISK_FULL), 0));
        assert_eq!(after(&[SHARING_VIOLATION, ACCESS_DENIED]), (None, 3));
        assert_eq!(after(&[ACCESS_DENIED; 100]), (Some(ACCESS_DENIED), 2047));
    }

    #[test]
    #[cfg(windows)]
    fn a_rename_succeeds_when_a_scanner_has_closed_either_file() {
        use std::fs;
        use std::os::windows::fs::OpenOptionsExt;

        const SHARE_READ: u32 = 1;
        let dir = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| dir.path().join(name));
        for held in [&from, &to] {
            fs::write(&from, "new").unwrap();
            fs::write(&to, "old").unwrap();
            let mut options = fs::File::options();
            let mut scanner = Some(
                options
                    .read(true)
                    .share_mode(SHARE_READ)
                    .open(held)
                    .unwrap(),
            );
            repeat(|| fs::rename(&from, &to), |_| scanner = None).unwrap();
            assert!(scanner.is_none(), "the first attempt is refused");
            assert_eq!(fs::read(&to).unwrap(), b"new");
        }
    }
}
