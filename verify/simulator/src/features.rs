//! The optional features of a simulated node. For a real node,
//! [`Node::start`](biglock::Node::start) enables them according to what the storage and transport
//! support.

use std::ops::Range;
use std::time::Duration;

use biglock::raft::{Body, LongMessages, Settings};
use biglock::{Entry, Message};

use super::network::is_reply;

/// The features of a machine. The default is that of the course's labs, which count messages and
/// entries.
#[derive(Clone, Debug)]
pub(super) struct Features {
    pub(super) ordered_succession: bool,
    pub(super) process_checks: bool,
    pub(super) long_messages: Option<LongMessages>,
    /// Whether waiting messages with entries share a section.
    pub(super) receives_together: bool,
    /// Whether replies have an address. Those of earlier releases have none.
    pub(super) addresses_replies: bool,
    /// The size of the log in memory, in bytes, if a disk with files can read the rest.
    pub(super) log_memory: Option<usize>,
    /// If set, only the apply thread runs code of the user, and it makes pauses of this length.
    pub(super) apply_pause: Option<Duration>,
    /// How long an access to a file takes, unless that is as long as a job.
    pub(super) file_time: Option<Range<Duration>>,
    /// Whether the transfer thread checks the files periodically.
    pub(super) checks_files: bool,
    /// How long a thread waits if it loses its processor.
    pub(super) preemption: Option<Range<Duration>>,
    /// Whether snapshots of one state differ in their bytes and length.
    pub(super) scrambles_snapshots: bool,
}

impl Default for Features {
    fn default() -> Features {
        Features {
            ordered_succession: false,
            process_checks: false,
            long_messages: None,
            receives_together: false,
            addresses_replies: true,
            log_memory: Some(2048),
            apply_pause: None,
            file_time: None,
            checks_files: false,
            preemption: None,
            scrambles_snapshots: false,
        }
    }
}

impl Features {
    /// The message as it leaves the machine. Checks that the transport can carry it.
    pub(super) fn transmit(&self, settings: &Settings, mut message: Message) -> Message {
        let limit = self
            .long_messages
            .map_or(settings.max_payload, |long| long.max_payload);
        let size = match message.body.inner() {
            Body::AppendEntries { entries, .. } if entries.len() > 1 => {
                entries.iter().map(Entry::size).sum()
            }
            Body::InstallSnapshot { chunk, .. } => chunk.bytes.len(),
            _ => 0,
        };
        assert!(
            size <= limit,
            "{message} has {size} bytes, and the transport carries {limit}"
        );
        if !self.addresses_replies && is_reply(message.body.inner()) {
            message.body = message.body.inner().clone();
        }
        message
    }
}
