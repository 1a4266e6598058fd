//! The lines that a node logs. A subscriber may block, so each function that logs takes the
//! thread's permission. Users filter by the targets, so these do not follow the module paths.

use std::time::Duration;

use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};

use super::disk_watch::DiskNews;
use super::events::{Event, EventFinder};
use crate::Outside;
use crate::node::{Leadership, LostLeader, Stopped};
use crate::raft::{Message, Mismatch, NodeId, Raft, Term};

/// The log target of these lines. Node and term come first, so that the lines are easy to compare.
const LOG_TARGET: &str = "biglock::node";

/// The events of one critical section.
#[derive(Debug, Default)]
pub struct Events {
    /// The term of the node at the end of the section.
    term: Term,
    all: Vec<Event>,
    /// Set in the section that lost the leader.
    lost: Option<Box<LostLeader>>,
    /// Set in the section that found this shortest election timeout too short.
    slow_elections: Option<Duration>,
    /// Set in the section that stopped the node.
    stopped: Option<Box<Stopped>>,
    disk: Vec<DiskNews>,
}

impl Events {
    /// Adds what is logged even if the log does not want other events: the loss of the leader, the
    /// timeout that is too short for elections, and news of the disk.
    pub(crate) fn add(
        &mut self,
        lost: Option<LostLeader>,
        slow_elections: Option<Duration>,
        disk: Vec<DiskNews>,
    ) {
        self.lost = lost.map(Box::new);
        self.slow_elections = slow_elections;
        self.disk = disk;
    }

    /// Logs what a section of this node changed. Call it before the messages of the section leave.
    /// Then each line comes after those about its causes, also in the log of several nodes.
    pub(crate) fn log(&self, _: &Outside, node: NodeId) {
        // This may run because the subscriber panicked. A second panic would end the process.
        if std::thread::panicking() {
            return;
        }
        for news in &self.disk {
            log_disk(node, news);
        }
        if let Some(lost) = &self.lost {
            let (node, term, leader, why) = (node.0, lost.term.0, lost.leader.0, lost.why);
            tracing::info!(
                target: LOG_TARGET,
                node, term, leader, message = %format_args!("lost its leader: {why}")
            );
        }
        let (NodeId(node), Term(term)) = (node, self.term);
        if let Some(timeout) = self.slow_elections {
            let message = format!(
                "elections keep failing, so this node lengthens its timeouts for now: if a sync \
                 and a round trip take about {timeout:?} or longer, raise election_timeout_min and \
                 election_timeout_max on all nodes"
            );
            tracing::warn!(target: LOG_TARGET, node, term, message = %message);
        }
        for event in &self.all {
            // The line about the leadership has the same content.
            if !matches!(event, Event::Follows(_)) {
                tracing::debug!(target: LOG_TARGET, node, term, message = %event);
            }
        }
        if let Some(why) = &self.stopped {
            tracing::debug!(target: LOG_TARGET, node, term, message = %why);
        }
    }
}

/// Finds the events that a node logs. Costs nothing unless the log wants them.
pub(crate) struct EventLog {
    finder: Option<EventFinder>,
    stopped: bool,
}

impl EventLog {
    pub(crate) fn new(raft: &Raft) -> EventLog {
        EventLog {
            finder: wanted().then(|| EventFinder::new(raft)),
            stopped: false,
        }
    }

    /// Adds the events of the section that ends now, in which the node decided to send these
    /// messages.
    pub(crate) fn take_into(
        &mut self,
        events: &mut Events,
        raft: &Raft,
        messages: &[Message],
        stopped: Option<&Stopped>,
    ) {
        events.term = raft.term();
        if !wanted() {
            self.finder = None;
            return;
        }
        let finder = self.finder.get_or_insert_with(|| EventFinder::new(raft));
        let all = &mut events.all;
        finder.compare(raft, |event| all.push(event));
        all.extend(messages.iter().filter_map(|message| finder.answer(message)));
        let is_new = stopped.is_some() && !std::mem::replace(&mut self.stopped, true);
        events.stopped = stopped.filter(|_| is_new).cloned().map(Box::new);
    }
}

/// Whether any subscriber may want debug lines. This reads one number and calls no subscriber,
/// which could block: the caller holds the lock.
fn wanted() -> bool {
    STATIC_MAX_LEVEL >= LevelFilter::DEBUG && LevelFilter::current() >= LevelFilter::DEBUG
}

/// Logs a problem with a disk. Its end is a warning too, so that it appears in the same log.
#[cold]
fn log_disk(NodeId(node): NodeId, news: &DiskNews) {
    let text = match news {
        DiskNews::Hangs(time) => format!(
            "the disk hangs: an access has not ended after {time:.1?}; check the disk, and \
             replace this node if it does not recover"
        ),
        DiskNews::IsSlow(time) => format!(
            "the disk is slow: several writes in a row took long, the last one {time:.0?}; check \
             the disk and what else uses it, or move the node to a faster one"
        ),
        DiskNews::Recovered => "the disk works normally again".into(),
        DiskNews::Damaged(problem) => format!(
            "{problem}; this node replaces the data with a new snapshot of its state: keep it \
             running until then, and check the disk"
        ),
        DiskNews::Replaced => "a new snapshot has replaced the damaged data".into(),
        DiskNews::LacksRoom(problem) => format!(
            "no room for a snapshot: {problem}; this node continues and tries again later: free or \
             enlarge the disk before the log fills it"
        ),
        DiskNews::HasRoom => "the disk has room for snapshots again".into(),
        DiskNews::FollowerStalls(id) => format!(
            "{id} replies, but confirms no new entries: its disk may hang; check its status, its \
             state machine and the link to it"
        ),
        DiskNews::FollowerRecovered(id) => format!("{id} confirms new entries again"),
    };
    tracing::warn!(target: "biglock::disk", node, message = %text);
}

/// Logs that a node starts, and with how much of the log.
pub(crate) fn log_start(_: &Outside, raft: &Raft) {
    let (node, term) = (raft.id().0, raft.term().0);
    let data = match raft.log().last().index {
        0 if term == 0 => "no data".into(),
        last => format!("a log up to entry {last}"),
    };
    tracing::debug!(target: LOG_TARGET, node, term, message = %format_args!("starts with {data}"));
}

/// Logs a change of the leadership, with its number.
pub(crate) fn log_leadership(_: &Outside, node: NodeId, change: u64, leadership: Leadership) {
    const TARGET: &str = "biglock::node::engine";
    let (node, term) = (node.0, leadership.term.0);
    match leadership.leader {
        Some(NodeId(leader)) => {
            tracing::info!(target: TARGET, node, change, term, leader, "leader")
        }
        None => tracing::info!(target: TARGET, node, change, term, "no leader"),
    }
}

/// Logs that the process of the leader has crashed.
pub(crate) fn log_leader_crash(_: &Outside, NodeId(node): NodeId, NodeId(leader): NodeId) {
    const TARGET: &str = "biglock::node::process_checks";
    tracing::info!(target: TARGET, node, leader, "the process of the leader has ended");
}

/// Logs that another node does not work together with this one.
pub(crate) fn log_mismatch(_: &Outside, NodeId(node): NodeId, other: NodeId, why: Mismatch) {
    tracing::warn!(target: "biglock::identity", node, message = %format_args!("{other} {why}"));
}

/// Logs that a node was removed from its cluster, or belongs to it again.
pub(crate) fn log_removal(_: &Outside, node: NodeId, removed: bool) {
    let node = node.0;
    if removed {
        tracing::warn!(
            target: LOG_TARGET, node,
            "this node was removed from the cluster: stop it; to add it again, start it with an \
             empty data folder"
        )
    } else {
        tracing::info!(target: LOG_TARGET, node, "this node belongs to the cluster again")
    }
}
