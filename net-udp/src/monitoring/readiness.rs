//! Decides whether one node is a working member of its cluster.

use std::time::Duration;

use biglock::{DiskCondition, NoLeader, Status};
use thiserror::Error;

use super::{Answers, text};

/// How long a single check waits for each answer.
pub const PATIENCE: Duration = Duration::from_secs(1);

const PUBLISH_NAMES: &str = "a node's name must resolve before the node is ready; in Kubernetes, \
    set `publishNotReadyAddresses` and `podManagementPolicy: Parallel`";

/// Why a node is not [ready](crate::EmbeddedNode::ready).
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum NotReady {
    /// The node knows no leader, for this reason.
    #[error("{0}")]
    NoLeader(String),
    /// The node is not a member, has not caught up, or has a failing disk.
    #[error("{0}")]
    Other(String),
}

/// Checks the node whose status `query` returns. `read` tells whether the node serves a
/// linearizable read, which proves that it has caught up. Its own commit index would not, because
/// the node or its leader may be cut off from the majority.
pub fn check<E: From<NotReady>>(
    query: impl Fn() -> Result<Answers, E>,
    read: impl FnOnce(&Answers) -> Result<bool, E>,
) -> Result<(), E> {
    let before = query()?;
    check_status(&before)?;
    let has_caught_up = read(&before)?;
    let after = query()?;
    check_status(&after)?;
    if !has_caught_up {
        let why = format!("{} {}", after.report.status.id, why_behind(&after));
        return Err(NotReady::Other(why).into());
    }
    Ok(())
}

fn check_status(answers: &Answers) -> Result<(), NotReady> {
    let (report, details, lookups) = (&answers.report, &answers.details, &answers.lookups);
    let Status {
        id,
        members,
        learners,
        no_leader,
        ..
    } = &report.status;
    if let Some(disk) = &details.disk
        && (disk.damaged || disk.condition == DiskCondition::Hung)
    {
        let problems = text::disk(disk).replace('\n', "; ");
        return Err(NotReady::Other(format!("the disk of {id} {problems}")));
    }
    if members.is_empty() {
        let why = format!("{id} waits to be added with `biglock members add`");
        return Err(NotReady::Other(why));
    }
    if let Some(why) = no_leader {
        // A refusal matters more than the election that it prevents.
        let refusals = report
            .mismatches()
            .filter(|_| !matches!(why, NoLeader::Mismatched(_)));
        let why = String::from_iter(refusals.map(|it| format!("{it}; "))) + &why.to_string();
        let names = lookups.as_ref().map(|it| it.unresolved.join(", "));
        let cause = match names.filter(|names| !names.is_empty()) {
            Some(names) => format!("it cannot resolve {names} ({PUBLISH_NAMES}); "),
            None => String::new(),
        };
        let why = format!("{id} has no leader: {cause}{why}");
        return Err(NotReady::NoLeader(why));
    }
    if !members.contains(id) && !learners.contains(id) {
        let cause = "it was removed, or has not received the entry that adds it";
        return Err(NotReady::Other(format!("{id} is not a member: {cause}")));
    }
    Ok(())
}

/// Explains why a node that knows a leader has not served a read.
fn why_behind(answers: &Answers) -> String {
    if let Some(progress) = &answers.details.status.receiving_snapshot {
        return format!("is receiving {}", text::snapshot(progress));
    }
    let status = &answers.report.status;
    let known = status.commit_index.max(status.last_snapshot.index);
    let applied = status.applied_index;
    if applied < known {
        return format!("is still loading its state: it has applied {applied} of {known} entries");
    }
    "could not confirm that it is up to date: it is still receiving the log, or it or its leader \
     is cut off from the majority"
        .into()
}
