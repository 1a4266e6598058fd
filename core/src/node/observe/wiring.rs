//! Warns about arguments of `Node::start` that do not fit together. None of these mistakes is
//! refused, because some programs work in spite of them.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use crate::node::decoding::Run;
use crate::{Applied, NodeId, Outside, Time};

pub(crate) const LOG_TARGET: &str = "biglock::wiring";

/// After two nodes have swapped their addresses, a transport needs a moment to find them again.
const TIMEOUTS_UNTIL_WARNING: u32 = 3;

/// Warns if the storage of `node` was opened for another one.
pub(crate) fn check_storage(_: &Outside, node: NodeId, owner: Option<NodeId>) {
    if let Some(owner) = owner.filter(|owner| *owner != node) {
        tracing::warn!(
            target: LOG_TARGET,
            node = node.0,
            "this is {node}, but its storage was opened for {owner}, so a mix-up of data \
             directories can go unnoticed: pass the same id to `Config` and `DiskStorage::open`. \
             An existing directory keeps its id, so check that no other node has used this one"
        );
    }
}

/// Warns once that a transport confuses its node with another one.
#[derive(Default)]
pub(crate) struct TransportWatch {
    has_warned: AtomicBool,
    /// When the current series of misdelivered messages causes the warning, and when it ends
    /// without a further message, in nanoseconds.
    warning_due: AtomicU64,
    series_end: AtomicU64,
}

impl TransportWatch {
    pub(crate) fn check_id(&self, _: &Outside, node: NodeId, of_transport: NodeId) {
        if of_transport != node && !self.has_warned.swap(true, Relaxed) {
            tracing::warn!(
                target: LOG_TARGET,
                node = node.0,
                "this is {node}, but its transport was made for {of_transport}, so no message \
                 reaches it: pass the same id to `Config` and to the transport"
            );
        }
    }

    /// The transport has delivered a message between two other members. Warns if that continues.
    #[cold]
    pub(crate) fn misdelivered(
        &self,
        _: &Outside,
        node: NodeId,
        (from, to): (NodeId, NodeId),
        now: Time,
        election_timeout: Duration,
    ) {
        let later = now + election_timeout.saturating_mul(TIMEOUTS_UNTIL_WARNING);
        let (now, later) = (now.as_nanos(), later.as_nanos());
        // Several threads may deliver, so a new series gets its deadline before it is visible.
        if now >= self.series_end.load(SeqCst) {
            self.warning_due.store(later, SeqCst);
        }
        self.series_end.fetch_max(later, SeqCst);
        if now >= self.warning_due.load(SeqCst) && !self.has_warned.swap(true, Relaxed) {
            tracing::warn!(
                target: LOG_TARGET,
                node = node.0,
                "this is {node}, but its transport delivers messages for {to}: check the id of \
                 this transport, and the address that {from} has for {to}"
            );
        }
    }
}

/// Warns once if a second node applies the log to a state whose clones share their content.
#[derive(Clone, Default)]
pub(crate) struct ReuseWatch(Arc<LastCommand>);

#[derive(Default)]
struct LastCommand {
    run: AtomicU64,
    index: AtomicU64,
    has_warned: AtomicBool,
}

impl ReuseWatch {
    /// Call it before each command. A direct call of the state machine does not count, and a node
    /// may continue after the last command of an earlier one.
    pub(crate) fn applies(&self, at: Applied, type_name: &str) {
        let Some(run) = Run::current() else {
            return;
        };
        let LastCommand {
            run: last_run,
            index,
            has_warned,
        } = &*self.0;
        let repeats = at.index <= index.load(Relaxed) && run.number != last_run.load(Relaxed);
        last_run.store(run.number, Relaxed);
        index.store(at.index, Relaxed);
        if repeats && !has_warned.swap(true, Relaxed) {
            tracing::warn!(
                target: LOG_TARGET,
                index = at.index,
                "this `{type_name}` has already applied the log for another node or before a \
                 restart, so commands now run twice: create a new one for each `Node::start`, \
                 because its clones share their state"
            );
        }
    }

    /// A snapshot has replaced the whole state.
    pub(crate) fn restored(&self) {
        self.0.index.store(0, Relaxed);
    }
}
