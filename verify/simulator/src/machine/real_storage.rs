//! Starts and crashes a machine that runs [the real storage](crate::real_disk), and schedules the
//! storage's background jobs. These methods do nothing on a simulated disk.

use std::io::ErrorKind;

use biglock::{Storage, Stored};

use super::Machine;
use crate::goals::Reached;
use crate::real_disk::{CrashPoint, RealDisk};
use crate::{Context, Event, NodeEvent, between};

/// The maximum number of crashes injected while one start is opening the storage.
const MAX_INTERRUPTIONS: usize = 3;

impl Machine {
    /// Opens the storage and checks the loaded data. Sometimes first simulates a few starts that
    /// crash while the storage is being opened.
    pub(super) fn open_real_storage(&self, context: &mut Context) {
        let Some(mut real) = self.disk.real() else {
            return;
        };
        for _ in 0..MAX_INTERRUPTIONS {
            if context.random.u8(..4) == 0 {
                self.interrupt_opening(context, &mut real);
            }
        }
        let loaded = real.load(&self.settings);
        let no_space = ErrorKind::StorageFull.to_string();
        if self.disk.is_full()
            && loaded
                .as_ref()
                .is_err_and(|why| why.to_string().contains(&no_space))
        {
            // A start may fail on a full disk. Do what the manual tells the operator to do: free
            // some space and start again.
            drop(real);
            self.disk.limit(None);
            return self.open_real_storage(context);
        }
        let id = self.id;
        let loaded =
            loaded.unwrap_or_else(|why| panic!("{id} could not restart with its data: {why}"));
        real.check_loaded(id, &self.disk.inspect(Stored::clone), &loaded);
        context.reaches(Reached::TornWrite, real.storage().dropped().is_some());
        context.reaches(Reached::StartOnFullDisk, real.dir.space() == Some(0));
        self.disk.set_stored(loaded);
    }

    fn interrupt_opening(&self, context: &mut Context, real: &mut RealDisk) {
        real.let_fsyncs_fail(context.random.u8(..4) == 0);
        let states = real
            .dir
            .clone()
            .states_during(|| drop(real.load(&self.settings)));
        real.crash(states, context.random.bool());
        context.reaches(Reached::InterruptedOpening, true);
    }

    /// Simulates either a process kill or a power failure, at a random point in the I/O in
    /// progress. May also be called while the node is down, because a power failure can still lose
    /// data that the node never fsynced.
    pub(super) fn crash_real_storage(&mut self, context: &mut Context) {
        let Some(mut real) = self.disk.real() else {
            return;
        };
        if context.random.u8(..4) == 0 {
            real.let_fsyncs_fail(true);
        }
        let states = real.dir.clone().states_during(|| {
            let Some(mut node) = self.node.take() else {
                return;
            };
            let store = real.storage().snapshot_store().expect("it has a store");
            let mut threads = [Writer::Log, Writer::Snapshots, Writer::Background];
            context.random.shuffle(&mut threads);
            for thread in threads {
                match (thread, &node.writing) {
                    (Writer::Log, Some(writing)) => drop(real.write(&writing.write.batch)),
                    (Writer::Snapshots, _) => node.files.write_unreported(&*store),
                    (Writer::Background, _) if context.random.bool() => real.storage().run_jobs(),
                    _ => {}
                }
            }
        });
        real.crash(states, context.random.bool());
    }

    /// Whether the I/O that `event` would complete triggers the disk's `crash_point`. If so, the
    /// crash point is cleared, and the caller must crash the node instead of handling the event.
    pub(crate) fn is_at_crash_point(&self, context: &mut Context, event: &NodeEvent) -> bool {
        let (Some(mut real), Some(node)) = (self.disk.real(), &self.node) else {
            return false;
        };
        let Some(point) = real.crash_point else {
            return false;
        };
        let writing = node
            .writing
            .as_ref()
            .filter(|_| matches!(event, NodeEvent::Written));
        let batch = writing.map(|writing| &writing.write.batch);
        let (is_due, goal) = match point {
            CrashPoint::AnyWrite => (batch.is_some(), Reached::CrashInWrite),
            CrashPoint::Truncation => {
                let end = self.disk.inspect(|stored| stored.log.last().index);
                let suffix = batch.and_then(|batch| batch.log.as_ref());
                (
                    suffix.is_some_and(|suffix| suffix.first <= end),
                    Reached::CrashInTruncation,
                )
            }
            CrashPoint::SnapshotRecord => (
                batch.is_some_and(|batch| batch.snapshot.is_some()),
                Reached::CrashInSnapshotRecord,
            ),
            CrashPoint::Registry => (
                batch.is_some_and(|batch| batch.registry.is_some()),
                Reached::CrashInRegistry,
            ),
            CrashPoint::OwnSnapshot => {
                (matches!(event, NodeEvent::Saved), Reached::CrashInSnapshot)
            }
            CrashPoint::ReceivedChunk => (
                matches!(event, NodeEvent::Transferred) && node.files.storing().is_some(),
                Reached::CrashInChunk,
            ),
            CrashPoint::BackgroundJobs => (
                matches!(event, NodeEvent::StorageJobs),
                Reached::CrashInJobs,
            ),
        };
        // Let half of the matching operations pass, so that the crash does not always hit the first
        // chunk of a snapshot.
        let crashes = is_due && (point == CrashPoint::Truncation || context.random.bool());
        context.reaches(goal, crashes);
        real.crash_point.take_if(|_| crashes).is_some()
    }

    /// Schedules the storage's background jobs after a random delay, unless they are already
    /// scheduled.
    pub(super) fn plan_storage_jobs(&mut self, context: &mut Context) {
        if let (Some(real), Some(node)) = (self.disk.real(), &mut self.node)
            && !std::mem::replace(&mut node.has_storage_jobs, true)
        {
            let at = context.now + between(&mut context.random, &real.job_delay);
            context.at(at, Event::Node(self.id, self.boot, NodeEvent::StorageJobs));
        }
    }

    pub(crate) fn run_storage_jobs(&mut self) {
        if let (Some(mut real), Some(node)) = (self.disk.real(), &mut self.node) {
            node.has_storage_jobs = false;
            real.storage().run_jobs();
        }
    }
}

/// The threads that change the files of a directory.
enum Writer {
    Log,
    Snapshots,
    Background,
}
