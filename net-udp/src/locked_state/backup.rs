//! The backup that a node sends. The receiver passes the requests to the thread "backup".

use biglock::Outside;

use crate::codec::Outcome;

/// Sends the reply to a request.
pub(crate) type Answer = Box<dyn FnOnce(&Outside, Outcome) + Send>;

/// A request for a chunk. It must be answered.
pub(crate) struct ChunkRequest {
    pub(crate) offset: u64,
    /// Zero ends the backup.
    pub(crate) length: u32,
    pub(crate) answer: Answer,
}

/// Exists from the first request of a backup until its thread has closed it.
pub(crate) struct OpenBackup {
    /// The number that the client chose.
    number: u64,
    /// Whether the thread has the snapshot.
    pub(crate) is_ready: bool,
    /// Whether the client needs no further chunk.
    pub(crate) is_released: bool,
    pub(crate) request: Option<ChunkRequest>,
}

/// What the receiver does with a request that is not for the thread.
pub(crate) enum Immediate {
    /// Starts the thread, and answers that the node is busy.
    Start,
    Busy,
    /// Answers that the backup has ended.
    Ended,
}

impl OpenBackup {
    /// Queues a request of the backup with this number, or returns it. A node sends one backup at a
    /// time, and other clients wait.
    pub(crate) fn admit(
        open: &mut Option<OpenBackup>,
        number: u64,
        request: ChunkRequest,
    ) -> Option<(Immediate, Answer)> {
        let (is_first, is_last) = (request.offset == 0, request.length == 0);
        let immediate = match open {
            Some(open) if open.number == number && is_last => {
                open.is_released = true;
                Immediate::Ended
            }
            Some(open) if open.number == number && open.is_ready && open.request.is_none() => {
                open.request = Some(request);
                return None;
            }
            Some(open) if open.number == number => Immediate::Busy,
            _ if is_last || !is_first => Immediate::Ended,
            Some(_) => Immediate::Busy,
            None => {
                *open = Some(OpenBackup {
                    number,
                    is_ready: false,
                    is_released: false,
                    request: None,
                });
                Immediate::Start
            }
        };
        Some((immediate, request.answer))
    }

    /// Whether the thread has work.
    pub(crate) fn is_due(&self) -> bool {
        self.is_released || self.request.is_some()
    }
}
