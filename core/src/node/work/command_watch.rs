//! Tracks whether a typed state machine [could decode](super::decoding) each command. Counts the
//! skipped commands, and fails if a skip shows that the application's command type has changed.

use bytes::Bytes;

use super::command_notes::CommandNotes;
use super::decoding::{Decoding, Run};
use crate::BoxError;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CommandWatch {
    run: Run,
    /// The record of which commands decoded successfully. `None` if the storage cannot keep one.
    pub(crate) notes: Option<CommandNotes>,
    /// The number of commands that did not decode.
    pub(crate) skipped: u64,
}

impl CommandWatch {
    pub(crate) fn new(number: u64, notes: Option<CommandNotes>) -> CommandWatch {
        let takes_notes = notes.is_some();
        CommandWatch {
            run: Run {
                number,
                takes_notes,
                command_is_noted: false,
            },
            notes,
            skipped: 0,
        }
    }

    /// Runs `apply` for the command at `index`, and records whether the command decoded.
    ///
    /// # Errors
    /// If `apply` fails, or if a changed command type makes it skip a command that ran before.
    #[inline(always)]
    pub(super) fn apply(
        &mut self,
        index: u64,
        apply: impl FnOnce() -> Result<Bytes, BoxError>,
    ) -> Result<Bytes, BoxError> {
        let mut run = self.run;
        run.command_is_noted = self.notes.as_ref().is_some_and(|notes| notes.has(index));
        let (reply, decoding) = run.apply(apply);
        let reply = reply?;
        if let Some(Decoding::Skipped(skipped)) = &decoding
            && reply == skipped.reply
        {
            if let Some(notes) = &self.notes {
                notes.check_skip(index, skipped)?;
            }
            self.skipped += 1;
        }
        match (&mut self.notes, decoding) {
            (Some(notes), Some(Decoding::Decoded(shape))) => notes.add(index, shape),
            (Some(notes), _) => notes.end_range(),
            (None, _) => {}
        }
        Ok(reply)
    }
}
