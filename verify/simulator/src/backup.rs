//! Simulates a call of [`NodeThreads::backup`], with the same critical sections. The caller
//! performs a read, waits for a snapshot, and then reads the latest snapshot's file. Other events
//! can happen between these steps.
//!
//! [`NodeThreads::backup`]: biglock::node::NodeThreads::backup

use biglock::StorageError;
use biglock::raft::Snapshot;

use super::callers::Call;
use super::disk::read_snapshot;
use super::goals::Reached;
use super::machine::{LAG, Machine};
use super::{Context, Event, NodeEvent, between};

/// The next step of a backup. Each variant holds the cluster's commit index from when the backup
/// was requested; the backup must include that entry.
pub(super) enum BackupStep {
    /// The read has completed, so request a snapshot.
    TakeSnapshot(u64),
    /// The requested snapshot is durable, so look up the node's latest snapshot.
    FindSnapshot(u64),
    /// Read the data of the snapshot that `FindSnapshot` found.
    Open(u64, Box<Snapshot>),
}

impl Machine {
    pub(super) fn continue_backup(&mut self, context: &mut Context, step: BackupStep) {
        let node = self.node.as_ref();
        let Some(node) = node.filter(|node| node.shared.stopped().is_none()) else {
            return;
        };
        let latest = node.shared.raft.snapshot().cloned();
        let committed = match step {
            BackupStep::TakeSnapshot(committed) => {
                self.begin(context, Call::SnapshotForBackup(committed));
                return;
            }
            BackupStep::FindSnapshot(committed) => committed,
            BackupStep::Open(committed, mut snapshot) => match self.read_data(&mut snapshot) {
                Ok(()) => return self.check_backup(context, committed, &snapshot),
                // A newer snapshot has replaced the file in the meantime, so retry with the newer
                // one.
                Err(_) if latest.as_ref().map(|latest| latest.last) != Some(snapshot.last) => {
                    committed
                }
                Err(error) => {
                    assert!(
                        self.disk.has_failed(),
                        "a backup of {} fails without a fault: {error}",
                        self.id
                    );
                    self.call(context, |node, now| {
                        node.chunk_unreadable(now, snapshot.last, error);
                    });
                    return;
                }
            },
        };
        // A node that does not know the members of its cluster has no snapshot.
        if let Some(latest) = latest {
            let at = context.now + between(&mut context.random, &LAG);
            let step = BackupStep::Open(committed, Box::new(latest));
            context.at(
                at,
                Event::Node(self.id, self.boot, NodeEvent::BackupContinues(step)),
            );
        }
    }

    /// Loads `snapshot.data` from its file, if the disk keeps snapshots in files.
    fn read_data(&self, snapshot: &mut Snapshot) -> Result<(), StorageError> {
        if let Some(store) = self.disk.store() {
            snapshot.data = read_snapshot(&*store, snapshot.last)?;
        }
        Ok(())
    }

    fn check_backup(&self, context: &mut Context, committed: u64, content: &Snapshot) {
        let (id, last) = (self.id, content.last.index);
        assert!(
            committed <= last,
            "a backup of {id} ends at entry {last}, and {committed} was committed before the call"
        );
        if let Err(refused) = context.checks.check_snapshot(id, content) {
            panic!("a backup is wrong: {refused}");
        }
        context.checks.backups.push(content.clone());
        context.reaches(Reached::Backup, true);
    }
}
