//! Writes the data of a snapshot in blocks, with syncs and pauses in between.

use std::io::{self, Write};

use super::blocks::Unfinished;
use crate::disk::shared::Shared;

/// After so many blocks, 256 KiB, the disk must have them. Otherwise the system collects hundreds
/// of megabytes in memory and writes them at once. A sync of the log would wait behind them, longer
/// than an election timeout.
const BLOCKS_PER_SYNC: u64 = 4;
/// The same if the log grows faster than the snapshot. Fewer syncs take less time in total.
const MAX_BLOCKS_PER_SYNC: u64 = 16;

/// One thread's access to an unfinished file.
pub(super) struct Writer<'a> {
    shared: &'a Shared,
    data: &'a mut Unfinished,
}

impl<'a> Writer<'a> {
    pub(super) fn new(shared: &'a Shared, data: &'a mut Unfinished) -> Writer<'a> {
        Writer { shared, data }
    }

    /// Writes the last block.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.check()?;
        if self.data.rest.is_empty() {
            Ok(())
        } else {
            self.write_block()
        }
    }

    /// Fails if a block is missing in the file.
    fn check(&self) -> io::Result<()> {
        match self.data.failure {
            Some(kind) => Err(io::Error::new(kind, "an earlier write has failed")),
            None => Ok(()),
        }
    }

    fn write_block(&mut self) -> io::Result<()> {
        let Writer { shared, data } = self;
        data.blocks.write(data.written, &mut data.rest)?;
        data.written += 1;
        let unsynced = data.written - data.synced;
        if unsynced >= MAX_BLOCKS_PER_SYNC
            || (unsynced >= BLOCKS_PER_SYNC && !data.pacer.is_late(shared.log_bytes()))
        {
            data.synced = data.written;
            let bytes = unsynced * data.blocks.size as u64;
            shared.run_paced(&mut data.pacer, bytes, || data.blocks.file.sync())?;
        }
        Ok(())
    }
}

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.check()?;
        let room = self.data.blocks.size - self.data.rest.len();
        let part = &bytes[..bytes.len().min(room)];
        self.data.rest.extend_from_slice(part);
        if part.len() == room {
            let written = self.shared.change().and_then(|changing| {
                changing.continues(self.data.shortages)?;
                self.write_block()
            });
            self.data.failure = written.as_ref().err().map(io::Error::kind);
            written?;
        }
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
