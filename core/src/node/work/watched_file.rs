//! Tells a failure of the storage from one of the state machine that reads or writes its file.

use std::io::{self, ErrorKind, Read, Write};

/// The file of a snapshot, and its first error. The state machine may wrap or drop that error.
pub(super) struct WatchedFile<F> {
    file: F,
    pub(super) error: Option<io::Error>,
}

impl<F> WatchedFile<F> {
    pub(super) fn new(file: F) -> WatchedFile<F> {
        WatchedFile { file, error: None }
    }

    /// Keeps the error, and returns a copy of it.
    fn watch<T>(&mut self, access: impl FnOnce(&mut F) -> io::Result<T>) -> io::Result<T> {
        access(&mut self.file).map_err(|error| {
            let copy = io::Error::new(error.kind(), error.to_string());
            if error.kind() != ErrorKind::Interrupted {
                self.error.get_or_insert(error);
            }
            copy
        })
    }
}

impl<F: Read> Read for WatchedFile<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.watch(|file| file.read(buffer))
    }
}

impl<F: Write> Write for WatchedFile<F> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.watch(|file| file.write(data))
    }

    fn write_all(&mut self, data: &[u8]) -> io::Result<()> {
        self.watch(|file| file.write_all(data))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.watch(F::flush)
    }
}
