//! The calls that read, copy or await the state of a node, and their promises.

use std::time::Duration;

use biglock::backup::{self, BackupError};
use biglock::{ConfirmError, DiskCondition, Leadership, RoleKind, Stopped, WaitError};
use biglock_doubles::SharedStorage;

use super::caller::{Caller, Outcome};
use crate::history::View;

#[allow(deprecated, reason = "the former name is a public call, too")]
pub(super) async fn read_barrier(it: &Caller) -> Outcome {
    let served = match (it.blocks, it.is_second) {
        (true, false) => it.node().read(),
        (true, true) => it.node().read_barrier(),
        (false, _) => it.node().read_barrier_async().await,
    };
    served.map_err(|why| it.unread(&why))?;
    it.assert_current();
    Ok(())
}

pub(super) async fn confirm_leadership(it: &Caller) -> Outcome {
    let confirmed = if it.blocks {
        it.node().confirm_leadership()
    } else {
        it.node().confirm_leadership_async().await
    };
    let term = confirmed.map_err(|why| {
        match &why {
            ConfirmError::NotLeader { leader } => it.not_leader(*leader),
            ConfirmError::Stopped(why) => return it.stopped(why),
            ConfirmError::Unconfirmed => {}
            _ => panic!("one of a few confirmations is refused: {why}"),
        }
        why.to_string()
    })?;
    assert!(
        it.scene.world.leader_of(term.0) == Some(it.id()) && it.begin().led <= term.0,
        "the leadership is confirmed for {term}, and another node was elected in it or later"
    );
    it.assert_current();
    Ok(())
}

pub(super) async fn snapshot(it: &Caller) -> Outcome {
    let taken = if it.blocks {
        it.node().snapshot()
    } else {
        it.node().snapshot_async().await
    };
    let taken = taken.map_err(|why| it.stopped(&why))?;
    assert!(
        taken.index >= it.begin().view.applied,
        "a snapshot lacks an entry that was applied before the call"
    );
    let stored = it.scene.world.disk(it.id().0).snapshot;
    assert!(
        stored.map(|stored| stored.last) >= Some(taken),
        "a snapshot is reported before it is durable"
    );
    Ok(())
}

pub(super) async fn backup(it: &Caller) -> Outcome {
    let backup = it.node().backup().map_err(|why| match why {
        BackupError::Unavailable(why) => it.unread(&why),
        BackupError::Storage(_) if it.scene.member.host.has_failed() => why.to_string(),
        _ => panic!("a backup reports a fault that has not happened: {why}"),
    })?;
    let (info, committed) = (backup.info(), it.begin().committed);
    assert!(
        info.last.index >= committed,
        "a backup lacks entry {committed}, which was committed before the call"
    );
    let mut storage = SharedStorage::default();
    let restored = backup::restore(backup, &mut storage, 1).expect("a backup can be restored");
    assert_eq!(restored, info, "a backup describes its content");
    let snapshot = storage.stored().snapshot.take();
    let mut snapshot = snapshot.expect("a backup has a snapshot");
    assert!(snapshot.last > info.last, "a new cluster skips indexes");
    snapshot.last = info.last;
    it.scene.world.check_commands(&snapshot);
    Ok(())
}

/// A wait without a timeout has ended with a stop. The stop after the checks must not be the end of
/// a wait whose goal was reached.
fn unreached(it: &Caller, why: impl Into<WaitError>, is_reached: impl Fn(View) -> bool) -> Outcome {
    let WaitError::Stopped(why) = why.into() else {
        panic!("a wait without a timeout times out");
    };
    let text = it.stopped(&why);
    if !it.scene.record().is_over {
        return Err(text);
    }
    assert!(!is_reached(it.view()), "a wait outlasts its goal");
    Ok(())
}

fn leadership_of(view: View) -> Leadership {
    let (term, leader) = (view.hard_state.term, view.leader);
    Leadership { term, leader }
}

fn assert_true(it: &Caller, Leadership { term, leader }: Leadership) {
    assert!(
        leader.is_none() || leader == it.scene.world.leader_of(term.0),
        "{leader:?} is reported as the leader of {term}, and is not"
    );
}

/// Waits for the next entry.
pub(super) async fn wait_for_applied(it: &Caller) -> Outcome {
    let index = it.scene.world.commit_index() + 1;
    let applied = if it.blocks {
        it.node().wait_for_applied(index, Duration::MAX)
    } else {
        (it.node().wait_for_applied_async(index).await).map_err(Into::into)
    };
    let is_reached = |view: View| view.applied >= index;
    match applied {
        Ok(()) => assert!(is_reached(it.view()), "entry {index} is not applied yet"),
        Err(why) => return unreached(it, why, is_reached),
    }
    Ok(())
}

pub(super) async fn wait_for_leader(it: &Caller) -> Outcome {
    let found = if it.blocks {
        it.node().wait_for_leader(Duration::MAX)
    } else {
        it.node().wait_for_leader_async().await.map_err(Into::into)
    };
    match found {
        Ok(found) => {
            assert!(
                found.leader.is_some(),
                "a wait for a leader ends without one"
            );
            assert_true(it, found);
            Ok(())
        }
        Err(why) => unreached(it, why, |view| view.leader.is_some()),
    }
}

pub(super) async fn wait_for_change(it: &Caller) -> Outcome {
    let seen = leadership_of(it.view());
    let next = if it.blocks {
        it.node().wait_for_change(seen, None)
    } else {
        (it.node().wait_for_change_async(seen).await).map_err(Into::into)
    };
    match next {
        Ok(next) => {
            assert_ne!(next, seen, "the leadership has not changed yet");
            assert_true(it, next);
            Ok(())
        }
        Err(why) => unreached(it, why, |view| leadership_of(view) != seen),
    }
}

pub(super) async fn wait_until_stopped(it: &Caller) -> Outcome {
    let why: Stopped = if it.blocks {
        it.node().wait_until_stopped()
    } else {
        it.node().wait_until_stopped_async().await
    };
    it.stopped(&why);
    Ok(())
}

/// What a report must state: whether the node leads, and the leadership.
fn reportable(it: &Caller) -> (bool, Leadership) {
    let view = it.view();
    let mut leadership = leadership_of(view);
    leadership.leader.take_if(|_| view.stopped);
    (view.role == RoleKind::Leader && !view.stopped, leadership)
}

/// Each report is compared with the node directly after its section. Loom switches no threads
/// there.
#[allow(deprecated, reason = "the former names are public calls, too")]
pub(super) async fn reports(it: &Caller) -> Outcome {
    const WRONG: &str = "a report differs from the state of the node";
    let node = it.node();
    // These take no lock.
    assert!(std::ptr::eq(node.internals(), node.engine()), "{WRONG}");
    assert!(node.threads().is_empty(), "a model has no board of threads");
    if it.blocks {
        assert_eq!(node.is_leader(), reportable(it).0, "{WRONG}");
        assert_eq!(node.leadership(), reportable(it).1, "{WRONG}");
        let limit = if it.is_second {
            node.max_command_bytes()
        } else {
            node.max_command()
        };
        assert!((3000..5000).contains(&limit), "{WRONG}");
        return Ok(());
    }
    let status = node.status();
    let (view, (leads, leadership)) = (it.view(), reportable(it));
    assert_eq!(
        (status.role == RoleKind::Leader, status.term, status.leader),
        (leads, leadership.term, leadership.leader),
        "{WRONG}"
    );
    assert_eq!(
        [
            status.last_log.index,
            status.commit_index,
            status.applied_index
        ],
        [view.last, view.commit, view.applied],
        "{WRONG}"
    );
    let host = &it.scene.member.host;
    assert!(
        status.mismatches.is_empty()
            && (status.disk.condition == DiskCondition::Healthy || host.is_hung())
            && (status.disk.failed_reads == 0 || host.has_failed()),
        "a node reports a fault that has not happened"
    );
    let metrics = node.metrics();
    assert_eq!(
        (metrics.leads > 0, metrics.applied_index),
        (reportable(it).0, it.view().applied),
        "{WRONG}"
    );
    Ok(())
}
