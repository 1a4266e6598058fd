//! Starts or restarts a node, and builds the initial contents of its disk.

use biglock::raft::{
    ClusterId, Entry, HardState, Identity, LongMessages, Members, NodeId, Payload, Raft, Registry,
    Settings, StepContext, StorageId, Term,
};
use biglock::{Stored, Time};

use super::{Machine, Past};
use crate::canonical_name::{FIRST_NODE, NOW};
use crate::replica::{self, Replica};
use crate::snapshot_disk::SnapshotDisk;
use crate::{First, Order};

/// The cluster's initial members: the first `order.voters` nodes, all as voters.
pub fn initial_members(order: &Order) -> Members {
    Members::voting((0..order.voters as u64).map(|nth| NodeId(FIRST_NODE + nth)))
}

impl Machine {
    /// Starts the node with index `nth` from the contents of `disk`. If the disk has a snapshot, it
    /// must be in the format of the explorer's state machine, [`Replica`].
    pub fn start(order: &Order, nth: usize, disk: Stored, lives: u8) -> Machine {
        Machine::start_with(order, nth, disk, SnapshotDisk::default(), lives)
    }

    /// Like `start`, but with existing snapshot files.
    pub(super) fn start_with(
        order: &Order,
        nth: usize,
        disk: Stored,
        mut files: SnapshotDisk,
        lives: u8,
    ) -> Machine {
        let id = NodeId(FIRST_NODE + nth as u64);
        let members = if nth < order.voters {
            initial_members(order)
        } else {
            Members::default()
        };
        let mut settings = Settings::new(id, members);
        order.settle(&mut settings);
        let (setup, mut now) = (order.setup(), NOW);
        if let Some(setup) = setup {
            setup.settle(nth as u8, &mut settings);
            now = files
                .host
                .as_ref()
                .map_or(NOW, |host| setup.time(host.ticks));
            files.host.get_or_insert_default().crash();
        }
        let begin = StepContext {
            now,
            random: 1000 * u64::from(lives),
        };
        let mut raft = Raft::new(begin, settings, disk.clone());
        if order.bounds.wrong_reports > 0 {
            raft.allow_process_checks();
        }
        if order.snapshot_files {
            raft.store_snapshots(disk.snapshot_length.unwrap_or_default(), files.partial());
        }
        if let Some(setup) = setup {
            raft.order_succession();
            let limits = LongMessages::new(raft.settings().max_payload, raft.max_command());
            raft.allow_long_messages(limits);
            raft.offer_upgrades(1);
            if setup.log_on_disk {
                raft.read_log_from_disk();
                raft.limit_log_memory_to(0);
            }
        }
        let restore = |snapshot| {
            let state = Replica::restore(&files.whole(snapshot));
            state.expect("the disk has what was saved")
        };
        // Restore the state machine from the snapshot now, unless the search models background
        // threads (`setup` is present). In that case, the apply thread restores it later.
        let state = raft
            .snapshot()
            .filter(|_| setup.is_none())
            .map_or_else(Replica::new, restore);
        Machine {
            raft,
            disk,
            write: None,
            state,
            files,
            beats: 0,
            lives,
            past: Past::default(),
        }
    }
}

/// The initial disk of the n-th node.
pub fn first_disk(order: &Order, nth: usize) -> Stored {
    let first = order.start.get(nth).copied().unwrap_or_default();
    let entry = |first: &First| {
        let (term, payload) = match *first {
            First::Noop(term) => (term, Payload::Noop),
            First::Session(term) => (term, replica::open()),
            First::Without(term, gone) => {
                let voters = (0..order.voters).filter(|&nth| nth != gone);
                let ids = voters.map(|nth| NodeId(FIRST_NODE + nth as u64));
                (term, Payload::Members(Members::voting(ids)))
            }
        };
        Entry {
            term: Term(term),
            time: Time::ZERO,
            payload,
        }
    };
    let all = order.start.iter().copied().flatten().map(entry);
    let term = all.map(|entry| entry.term).max().unwrap_or_default();
    let hard = HardState {
        term,
        voted_for: None,
    };
    let stored = Stored::new(hard).with_entries(Vec::from_iter(first.iter().map(entry)));
    let Some(lost) = order.lost_dir else {
        return stored.with_identity(order.setup().map(|setup| Identity {
            folder: setup.folder(nth),
            registry: None,
        }));
    };
    let folder = |nth: usize| StorageId(nth as u64 + 1);
    if lost == nth {
        let identity = Identity {
            folder: folder(order.nodes),
            registry: None,
        };
        return Stored::default().with_identity(Some(identity));
    }
    let folders = (0..order.nodes).map(|nth| (NodeId(FIRST_NODE + nth as u64), Some(folder(nth))));
    let registry = Registry {
        cluster: ClusterId(1),
        folders: folders.collect(),
    };
    stored.with_identity(Some(Identity {
        folder: folder(nth),
        registry: Some((1, registry)),
    }))
}
