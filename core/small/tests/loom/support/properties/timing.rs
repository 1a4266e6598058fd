//! Each timed action happens when it is due, and not before.

use std::time::Duration;

use biglock_base::Time;
use biglock_raft::{RoleKind, Settings, Verdict};

use super::{Change, View};

/// The models stop the clock this far before and after a deadline. So a node may compare times with
/// `>` or with `>=`.
pub(crate) const MARGIN: Duration = Duration::from_millis(1);

pub(super) fn check_settings(settings: &Settings) {
    let (heartbeat, timeout) = (settings.heartbeat, settings.election_timeout_min);
    assert!(
        heartbeat < timeout,
        "heartbeats every {heartbeat:?} cannot prevent a timeout of {timeout:?} (5.6)"
    );
}

/// `polls` is whether the thread uses `sleep`.
pub(super) fn check_change(change: &Change<'_>, settings: &Settings, polls: bool) {
    let Change {
        thread,
        now,
        before,
        after,
        ..
    } = *change;
    let is_early = |due: Option<Time>| due.filter(|due| now < *due);
    let is_second_round =
        before.role == RoleKind::PreCandidate && before.standing == Some(Verdict::Won);
    if change.campaigns()
        && !is_second_round
        && let Some(due) = is_early(before.campaign_due)
    {
        panic!("{thread} campaigns at {now:?}, but the election timeout ends at {due:?}");
    }
    // Another thread may add a round, for example to announce a commit. A timer that polls may
    // send one after each sleep.
    if change.sends_heartbeats()
        && thread.starts_with("timer")
        && !polls
        && let Some(due) = is_early(before.heartbeat_due)
    {
        panic!("{thread} sends heartbeats at {now:?}, but they are due at {due:?}");
    }

    // `Raft` computes each deadline from the time that the node passes in.
    let check = |what, old, new: Option<Time>, min, max| {
        if let Some(due) = new.filter(|_| new != old) {
            assert!(
                (now + min..=now + max).contains(&due),
                "at {now:?}, {thread} schedules {what} for {due:?}: it has passed `Raft` another \
                 time than the current one, perhaps one from before a wait (rule 5)"
            );
        }
    };
    let (min, max) = (settings.election_timeout_min, settings.election_timeout_max);
    let (old, new) = (before.campaign_due, after.campaign_due);
    check("a campaign", old, new, min, max);
    let (old, new) = (before.heartbeat_due, after.heartbeat_due);
    let interval = settings.heartbeat;
    check("heartbeats", old, new, interval, interval);
    let (old, new) = (before.repetition_due, after.repetition_due);
    check("its next vote requests", old, new, interval, interval);
}

pub(super) fn at_rest(view: &View, now: Time) -> Result<(), String> {
    if view.standing == Some(Verdict::Won) {
        return Err("a candidate has a majority, but no thread counts the votes".into());
    }
    let actions = [
        (view.heartbeat_due, "send heartbeats"),
        (view.campaign_due, "campaign"),
        (view.repetition_due, "repeat its vote requests"),
    ];
    for (due, action) in actions {
        if let Some(due) = due.filter(|due| *due + MARGIN <= now) {
            return Err(format!(
                "the node had to {action} at {due:?}, but at {now:?} all its threads sleep"
            ));
        }
    }
    Ok(())
}
