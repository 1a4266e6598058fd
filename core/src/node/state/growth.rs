//! A leader refuses commands that add data while a majority lacks [space](super::free_space).
//!
//! | the majority's space | command | result |
//! |---|---|---|
//! | any | adds no data; opens or closes a session; comes from a timer | appended |
//! | enough | adds data | appended |
//! | too little | a retry that its session will answer without running it | appended, empty |
//! | too little, until a snapshot or the next check | adds data | `Busy` |
//! | enough, but the leader has used up its own reserve | adds data | `Busy`, until its snapshot |
//! | too little | adds data, and an earlier attempt may be among the unapplied entries | `Busy` |
//! | too little | adds data | `NoRoom` |
//!
//! A duplicate of the request may arrive just after space has been freed, so the leader keeps
//! refusing that command for a while after each refusal. A duplicate can be delayed for even
//! longer, so a client may take `NoRoom` to mean "did not run" only if all its attempts were
//! answered.

use std::collections::{BTreeSet, VecDeque};
use std::mem::take;

use bytes::Bytes;

use super::NodeState;
use crate::Time;
use crate::node::{Decided, ProposeError, Responder};
use crate::raft::{Entry, Payload, SessionRequest, SpaceRefused, UsableSpace};

/// How many refused commands the leader remembers.
const MAX_REFUSED: usize = 65_536;

/// See [`StateMachine::growth_check`](crate::StateMachine::growth_check).
pub(crate) type GrowthCheck = fn(&[u8]) -> bool;

/// A proposal, and whether its command adds data.
pub(crate) type Classified = (Payload, Responder<Decided>, bool);

/// What a leader needs in order to refuse commands.
#[derive(Default)]
pub(super) struct Growth {
    check: Option<GrowthCheck>,
    /// No command of this term after this index adds data. `None` while commands are not checked.
    last_index: Option<u64>,
    /// The session and sequence number of each refused command, and the same list, oldest first.
    refused: BTreeSet<(u64, u64)>,
    refusal_order: VecDeque<(u64, u64)>,
    /// Until when `refused` counts, and the error to repeat.
    last_refusal: Option<(Time, ProposeError)>,
    /// The size of the entry whose refusal was logged, until there is space for such an entry
    /// again.
    logged_size: Option<u64>,
}

impl Growth {
    pub(super) fn is_checked(&self) -> bool {
        self.check.is_some()
    }

    fn recent_refusal(&self, now: Time) -> Option<&ProposeError> {
        let (until, why) = self.last_refusal.as_ref()?;
        (now < *until).then_some(why)
    }

    /// The error that this command of a session has recently been refused with.
    fn earlier_refusal(&self, now: Time, number: (u64, u64)) -> Option<&ProposeError> {
        self.recent_refusal(now)
            .filter(|_| self.refused.contains(&number))
    }

    fn remember(&mut self, now: Time, number: (u64, u64)) {
        if self.recent_refusal(now).is_none() {
            (self.refused, self.refusal_order) = Default::default();
        }
        if self.refused.insert(number) {
            self.refusal_order.push_back(number);
        }
        if self.refused.len() > MAX_REFUSED
            && let Some(oldest) = self.refusal_order.pop_front()
        {
            self.refused.remove(&oldest);
        }
    }
}

impl NodeState {
    /// Lets the node watch its disk space, and refuse the commands for which `check` is true. Call
    /// this before the threads start.
    #[doc(hidden)]
    pub fn limit_growth(&mut self, check: GrowthCheck) {
        self.growth.check = Some(check);
        // An on-disk state machine has resumed after commands that the node will not see.
        self.disk.space.last_command = self.raft.applied();
        self.raft.set_space(UsableSpace::UNLIMITED);
    }

    /// The check that the caller must run on its commands, without the lock, before it calls
    /// `propose_if_space`. `None` if it can simply call `propose`, as is usual.
    #[inline]
    pub(crate) fn required_growth_check(&mut self, now: Time) -> Option<GrowthCheck> {
        let may_refuse = self.raft.is_space_low() || self.growth.recent_refusal(now).is_some();
        if may_refuse && self.raft.role().leading().is_some() {
            return self.growth.check;
        }
        (self.growth.last_index, self.growth.logged_size) = (None, None);
        None
    }

    /// Like [`propose`](NodeState::propose), but also stops at a command for which there is no
    /// space. Leaves the remaining proposals to the caller, which must drop them without the lock.
    /// The flag is true if the error is such a refusal, which concerns only that command.
    pub(crate) fn propose_if_space(
        &mut self,
        now: Time,
        proposals: &mut std::vec::IntoIter<Classified>,
    ) -> (usize, Result<(), ProposeError>, bool) {
        let last = self.raft.log().last().index;
        self.growth.last_index.get_or_insert(last);
        let (mut admitted, mut ahead, mut refusal) = (0, 0, Ok(()));
        // `propose` has a more important error if the node cannot append at all.
        let leads = self.stopped.is_none() && self.raft.role().leading().is_some();
        for (payload, _, adds_data) in proposals.as_mut_slice() {
            if *adds_data && leads && payload.command_len() <= self.raft.max_command() {
                let size = entry_size(payload);
                match self.admit_growth(now, ahead, payload) {
                    Ok(true) => {
                        self.growth.last_index = Some(last + admitted as u64 + 1);
                        self.growth.logged_size.take_if(|logged| *logged <= size);
                    }
                    Ok(false) => {}
                    Err(why) => {
                        self.log_first_refusal(size, &why);
                        refusal = Err(why);
                        break;
                    }
                }
            }
            admitted += 1;
            ahead += entry_size(payload);
        }
        let admitted = proposals.take(admitted).map(|it| (it.0, it.1));
        let (count, result) = self.propose(now, admitted);
        let last = self.raft.log().last().index;
        self.growth.last_index = self.growth.last_index.map(|index| index.min(last));
        let lacks_space = result.is_ok() && refusal.is_err();
        self.measures.counts.proposals_refused += u64::from(lacks_space);
        (count, result.and(refusal), lacks_space)
    }

    /// A large command can be refused before any node has warned that its disk is nearly full.
    fn log_first_refusal(&mut self, size: u64, why: &ProposeError) {
        if matches!(why, ProposeError::NoRoom { .. }) && self.growth.logged_size.is_none() {
            self.growth.logged_size = Some(size);
            self.measures.disk.command_refused(size, why.to_string());
        }
    }

    /// Decides on a command that adds data, and would follow `ahead` bytes of new entries.
    /// Returns false if it has emptied the command, which is then harmless to append.
    fn admit_growth(
        &mut self,
        now: Time,
        ahead: u64,
        payload: &mut Payload,
    ) -> Result<bool, ProposeError> {
        let space = self.raft.check_space(now, ahead, entry_size(payload));
        let space = space.map_err(|why| match why {
            SpaceRefused::NotYet => ProposeError::Busy,
            SpaceRefused::Lacking(nodes) => ProposeError::NoRoom { nodes },
        });
        let Some((number, command)) = session_call(payload) else {
            return space.map(|()| true);
        };
        let earlier = self.growth.earlier_refusal(now, number).cloned();
        let Some(why) = earlier.or(space.err()) else {
            return Ok(true);
        };
        if !self.would_run(number).ok_or(ProposeError::Busy)? {
            self.pending.drop_later(take(command));
            return Ok(false);
        }
        if self.growth.last_index > Some(self.raft.applied()) {
            return Err(ProposeError::Busy);
        }
        if matches!(why, ProposeError::NoRoom { .. }) {
            self.growth.remember(now, number);
            let until = now + self.raft.settings().write_timeout();
            self.growth.last_refusal = Some((until, why.clone()));
        }
        Err(why)
    }

    /// Whether the applied sessions would run this command. `None` while the apply thread has them,
    /// or if they lack the entries of earlier leaders.
    fn would_run(&self, (session, sequence): (u64, u64)) -> Option<bool> {
        let sessions = self.apply.applier.as_ref()?.sessions();
        let is_current = self.raft.has_applied_earlier_terms();
        is_current.then(|| sessions.would_run(self.raft.applied(), session, sequence))
    }
}

fn entry_size(payload: &Payload) -> u64 {
    (Entry::OVERHEAD + payload.size()) as u64
}

/// The session, sequence number and command of a call in a session.
fn session_call(payload: &mut Payload) -> Option<((u64, u64), &mut Bytes)> {
    match payload {
        Payload::Session(request) => match &mut **request {
            SessionRequest::Call {
                session,
                sequence,
                command,
                ..
            } => Some(((*session, *sequence), command)),
            _ => None,
        },
        _ => None,
    }
}
