//! Sends a backup to a client, chunk by chunk.
//!
//! Each backup has a thread that takes the snapshot and reads it, so that the receiver thread never
//! waits for the disk. The open snapshot file stays readable after newer snapshots replace it,
//! unless the node has to reclaim its disk space for the log.
//!
//! An idle backup is closed without rechecking its timeout, because its file must first be closed
//! outside the lock. A request that arrives in between is told to begin again.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use biglock::backup::Backup;
use biglock::lock::{WaitState, sync};
use biglock::{Inbox, Outside};
use bytes::Bytes;

use super::reply::OpenRequest;
use crate::codec::{BackupReply, MAX_CHUNK, Outcome};
use crate::link::Link;
use crate::locked_state::WaiterKind;
use crate::locked_state::backup::{ChunkRequest, Immediate, OpenBackup};

/// A backup ends if its client sends no request for this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The most recent backup thread. It is joined before the next backup starts, or on drop.
#[derive(Default)]
pub(super) struct BackupThread(Option<sync::JoinHandle>);

impl BackupThread {
    /// Handles a request for the chunk with this offset and length, without blocking.
    pub(super) fn handle(
        &mut self,
        outside: &mut Outside,
        inbox: &Inbox,
        open: OpenRequest,
        number: u64,
        (offset, length): (u64, u32),
    ) {
        let link = open.link.clone();
        let request = ChunkRequest {
            offset,
            length,
            answer: Box::new(move |outside, outcome| open.reply(outside, outcome)),
        };
        let returned = link.enter(outside, "queue a backup request", |state| {
            OpenBackup::admit(&mut state.backup, number, request)
        });
        match returned {
            None => {}
            Some((Immediate::Busy, answer)) => answer(outside, Outcome::Busy),
            Some((Immediate::Ended, answer)) => answer(outside, unknown()),
            Some((Immediate::Start, answer)) => {
                let outcome = self.start(outside, &link, inbox.clone());
                answer(outside, outcome);
            }
        }
    }

    fn join_latest(&mut self) {
        if let Some(thread) = self.0.take() {
            thread.join();
        }
    }

    fn start(&mut self, outside: &mut Outside, link: &Arc<Link>, inbox: Inbox) -> Outcome {
        // This join is quick: the previous thread has already closed its backup, and is exiting.
        self.join_latest();
        let its_link = link.clone();
        // Keep this short-lived thread from staying in the lock's diagnostic list of threads. With
        // the `Outside` token from `claim`, it would remain listed after leaving the lock. With the
        // temporary token from `again`, it is listed only during its critical sections.
        let run = move || {
            let lasting = Outside::claim("backup");
            serve(&mut lasting.again(), &its_link, &inbox);
        };
        match sync::spawn("backup", run) {
            Ok(thread) => {
                self.0 = Some(thread);
                Outcome::Busy
            }
            Err(error) => {
                close(outside, link);
                ended(format!("it cannot start a thread: {error}"))
            }
        }
    }
}

impl Drop for BackupThread {
    fn drop(&mut self) {
        self.join_latest();
    }
}

/// The body of the backup thread.
fn serve(outside: &mut Outside, link: &Link, inbox: &Inbox) {
    let backup = inbox.node().backup(outside);
    let mut chunks = backup.map(Chunks::of).map_err(|why| why.to_string());
    while let Some(request) = next_request(outside, link) {
        let chunks = chunks.as_mut().map_err(|why| why.clone());
        match chunks.and_then(|chunks| chunks.read(request.offset, request.length)) {
            Ok(outcome) => (request.answer)(outside, outcome),
            Err(why) => {
                tracing::warn!(node = link.id.0, why, "cannot send a backup");
                (request.answer)(outside, ended(why));
                break;
            }
        }
    }
    // Dropping `chunks` closes the snapshot file, which can be slow if the file has been deleted.
    // Do that before `close`, because from then on the receiver thread may block to join this
    // thread.
    drop(chunks);
    close(outside, link);
}

/// Waits for a request. Returns `None` if the backup is no longer needed.
fn next_request(outside: &mut Outside, link: &Link) -> Option<ChunkRequest> {
    link.enter(outside, "take a backup request", |state| {
        state.backup.as_mut()?.is_ready = true;
        let until = state.now() + IDLE_TIMEOUT;
        let what = "a request for a backup";
        state.wait_checked(WaiterKind::Backup, what, move |state, now| {
            let is_due = state.backup.as_ref().is_some_and(OpenBackup::is_due);
            WaitState::ready_if(is_due || state.stopping || until <= now, Some(until))
        });
        state.backup.as_mut()?.request.take()
    })
}

/// Clears the current backup's state, so that another can begin.
fn close(outside: &mut Outside, link: &Link) {
    let closed = link.enter(outside, "close a backup", |state| state.backup.take());
    if let Some(late) = closed.and_then(|closed| closed.request) {
        (late.answer)(outside, unknown());
    }
}

fn outcome(reply: &BackupReply) -> Outcome {
    Outcome::Value(biglock::codec::encode(reply).into())
}

fn ended(why: String) -> Outcome {
    outcome(&BackupReply::Ended(why))
}

fn unknown() -> Outcome {
    ended(format!(
        "it has restarted, or no request arrived for {IDLE_TIMEOUT:?}: begin again"
    ))
}

/// Reads a backup sequentially, and keeps the latest chunk in case the client retries its request.
struct Chunks {
    backup: Backup,
    offset: u64,
    latest: Bytes,
}

impl Chunks {
    fn of(backup: Backup) -> Chunks {
        Chunks {
            backup,
            offset: 0,
            latest: Bytes::new(),
        }
    }

    fn read(&mut self, offset: u64, length: u32) -> Result<Outcome, String> {
        if offset == self.offset + self.latest.len() as u64 {
            let length = length.min(MAX_CHUNK);
            let mut bytes = Vec::with_capacity(length as usize);
            let read = (&mut self.backup)
                .take(length.into())
                .read_to_end(&mut bytes);
            read.map_err(|why| format!("its snapshot cannot be read: {why}"))?;
            (self.offset, self.latest) = (offset, bytes.into());
        } else if offset != self.offset {
            // This is a delayed duplicate of an earlier request, so the client ignores the reply.
            return Ok(Outcome::Busy);
        }
        let (total, bytes) = (self.backup.info().length, self.latest.clone());
        Ok(outcome(&BackupReply::Chunk { total, bytes }))
    }
}
