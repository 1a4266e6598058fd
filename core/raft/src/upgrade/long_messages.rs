//! Messages that release 0.1.0 cannot receive. The state version puts their limits in force.

use super::state::Negotiation;
use crate::{
    Entries, Entry, LongMessages, NodeId, Position, Progress, ProposalRefused, Raft, StateVersion,
};

/// After this many heartbeats without a new confirmed entry, a long message may be lost.
const HEARTBEATS_UNTIL_LOST: u8 = 10;

impl Raft {
    /// Uses these limits in place of those in the [`Settings`](crate::Settings) once all
    /// members know them.
    #[doc(hidden)]
    pub fn allow_long_messages(&mut self, limits: LongMessages) {
        self.upgrades.long_messages = Some(limits);
    }

    /// Records the version of the applied state. Returns whether a later one would permit
    /// [long messages](LongMessages).
    #[doc(hidden)]
    pub fn applied_version(&mut self, version: StateVersion) -> bool {
        let Some(long) = &mut self.upgrades.long_messages else {
            return false;
        };
        long.in_force |= version >= StateVersion::LONG_MESSAGES;
        version < StateVersion::LONG_MESSAGES
    }

    /// The maximum length of a command now, in bytes.
    pub fn max_command(&self) -> usize {
        let long = self.upgrades.limits_in_force();
        long.map_or_else(|| self.settings.max_command(), |long| long.max_command)
    }

    /// The maximum size of the entries, or of the snapshot data, in one message now, in bytes. One
    /// entry may be longer.
    pub(crate) fn message_payload(&self) -> usize {
        let long = self.upgrades.limits_in_force();
        long.map_or(self.settings.max_payload, |long| long.max_payload)
    }

    /// Checks that a command fits into a message. A leader is only busy while it does not know yet
    /// whether all members receive a command of this length.
    pub(crate) fn check_command_length(&self, size: usize) -> Result<(), ProposalRefused> {
        let limit = self.max_command();
        if size <= limit {
            return Ok(());
        }
        let negotiation = self.role.leading().and_then(|it| it.upgrade.as_ref());
        let may_fit = |long: LongMessages| !long.in_force && size <= long.max_command;
        if self.upgrades.long_messages.is_some_and(may_fit)
            && !negotiation.is_some_and(Negotiation::is_stalled)
        {
            return Err(ProposalRefused::Busy);
        }
        Err(ProposalRefused::TooLarge { size, limit })
    }

    /// Records a message with these entries if it takes longer than others, so that later ones
    /// overtake it, or if it waits behind such a message.
    pub(crate) fn record_long_message(&mut self, to: NodeId, prev: Position, entries: &Entries) {
        let is_long = || entries.iter().map(Entry::size).sum::<usize>() > self.settings.max_payload;
        if self.upgrades.long_messages.is_some()
            && !entries.is_empty()
            && let Some(follower) = self.role.follower_mut(to)
            && (follower.matched < follower.long || is_long())
        {
            (follower.long, follower.quiet) = (prev.index + entries.len() as u64, 0);
        }
    }
}

impl Progress {
    /// Whether this heartbeat compares the last entry sent, so that the reply shows whether a
    /// message was lost. Usually it does. But it could overtake a long message, and would report it
    /// as lost.
    pub(crate) fn is_loss_probe_due(&mut self) -> bool {
        let waits = self.matched < self.long && self.quiet < HEARTBEATS_UNTIL_LOST;
        self.quiet += u8::from(waits);
        !waits
    }
}
