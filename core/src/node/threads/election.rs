//! The election thread. Its two critical sections, "campaign" and "count the votes", call `Raft`
//! through `state/protocol.rs`.

use super::{NodeThreads, WaitOrStop};
use crate::Outside;
use crate::lock::{Section, WaitState};
use crate::node::{NodeState, Stopped, WaiterKind::Election};
use crate::raft::Ballot;

impl NodeThreads {
    /// The **election thread**: waits for the election deadline, starts an election, and sleeps
    /// until a receiving thread has counted enough votes. Returns when the node stops.
    #[doc(hidden)]
    pub fn election_loop(&self, outside: &mut Outside) {
        let mut ballot = None;
        self.run_loop(outside, |outside| {
            ballot = self.election_iteration(outside, ballot.take())?;
            Ok(())
        });
    }

    /// One iteration of the election thread. `ballot` identifies the campaign in progress.
    ///
    /// Without a ballot, this waits for the election deadline and starts a campaign. With a ballot,
    /// it waits until the campaign is decided or its timer fires, and then counts the votes.
    /// Returns a ballot if the campaign continues.
    ///
    /// # Errors
    /// If the node stopped.
    #[doc(hidden)]
    pub fn election_iteration(
        &self,
        outside: &mut Outside,
        ballot: Option<Ballot>,
    ) -> Result<Option<Ballot>, Stopped> {
        let (ballot, work) = match ballot {
            None => self.monitor.enter(outside, "campaign", |section| {
                await_deadline(section)?;
                let now = section.now();
                let ballot = section.campaign(now);
                Ok((Some(ballot), section.take_work()))
            })?,
            Some(ballot) => self.monitor.enter(outside, "count the votes", |section| {
                await_decision(section, &ballot)?;
                let now = section.now();
                let next = section.count_votes(now, ballot);
                Ok((next, section.take_work()))
            })?,
        };
        self.run_effects(outside, work);
        Ok(ballot)
    }
}

/// Waits until the election deadline has passed.
fn await_deadline(section: &mut Section<'_, NodeState>) -> Result<(), Stopped> {
    section.wait_or_stop(Election, "the election deadline", |state, now| {
        let deadline = state.raft.election_deadline();
        WaitState::ready_if(deadline.is_some_and(|at| at <= now), deadline)
    })
}

/// Waits until the campaign that `ballot` identifies is won, is over, or must resend its requests.
fn await_decision(section: &mut Section<'_, NodeState>, ballot: &Ballot) -> Result<(), Stopped> {
    let campaign = ballot.campaign();
    section.wait_or_stop(Election, "votes", move |state, now| {
        let verdict = state.raft.verdict_of(campaign, now);
        WaitState::ready_if(verdict.is_some(), state.raft.next_check())
    })
}
