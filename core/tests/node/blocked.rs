//! Code of the user that does not return: the node reports it, and gives way if its files hang too.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use biglock::raft::PartialSnapshot;
use biglock::{
    Batch, MemoryStorage, NoLeader, Node, Outside, Position, SnapshotData, SnapshotHead,
    SnapshotStore, Storage, StorageError, Stored,
};
use biglock_doubles::gate::{Gate, Opener, gate};

use crate::harness::{
    Bench, Keeper, Release, TIMEOUT, assembled_leader, ends, leader_of_three, leader_that_applies,
    matched, pass_until,
};

fn is_blocked(node: &Node) -> bool {
    node.metrics().apply_blocked == 1
}

#[test]
fn a_blocked_state_machine_is_reported_until_it_returns() {
    let (bench, proposal, release) = leader_that_applies();
    assert_eq!(bench.node.status().details.apply_blocked, None);
    pass_until(&bench.node, 2300, is_blocked);
    assert!(bench.node.status().details.apply_blocked >= Some(Duration::from_secs(1)));
    release.send(Release::Done);
    ends("wait", move || proposal.wait()).unwrap();
    pass_until(&bench.node, 2300, |node| !is_blocked(node));
}

#[test]
fn so_is_a_blocked_callback() {
    let bench = assembled_leader(MemoryStorage::new(), ());
    let ((began, has_begun), (release, released)) = (channel(), gate::<()>());
    let callback = move |_: &Outside, _| {
        began.send(()).unwrap();
        released.wait();
    };
    bench.node.propose_then("x", callback).unwrap();
    bench.deliver(2, 1, matched(2));
    has_begun.recv_timeout(TIMEOUT).unwrap();
    // Other threads apply entries to a state machine without code. That must not hide the callback.
    drop(bench.node.propose("y").unwrap());
    bench.deliver(2, 1, matched(3));
    pass_until(&bench.node, 300, |node| node.status().applied_index == 3);
    pass_until(&bench.node, 2300, is_blocked);
    drop(release);
    pass_until(&bench.node, 2300, |node| !is_blocked(node));
}

/// Lets five calls of one iteration take 600 ms each, and blocks the sixth.
fn only_the_last_call_blocks<T>(bench: &Bench, begun: &Receiver<T>, release: &Opener<Release>) {
    for call in 1..=5 {
        begun.recv_timeout(TIMEOUT).unwrap();
        // Any section notes the progress.
        bench.deliver(3, 1, matched(1));
        bench.tick(300 + 600 * call);
        assert_eq!(bench.node.status().details.apply_blocked, None);
        release.send(Release::Done);
    }
    begun.recv_timeout(TIMEOUT).unwrap();
    bench.deliver(3, 1, matched(1));
    pass_until(&bench.node, 4400, is_blocked);
    release.send(Release::Done);
}

#[test]
fn a_long_batch_of_short_commands_is_not_reported() {
    let (keeper, _, begun, release) = Keeper::blocking();
    let bench = leader_of_three(MemoryStorage::new(), keeper);
    bench.node.propose_all(["x"; 6]).1.unwrap();
    bench.deliver(2, 1, matched(7));
    only_the_last_call_blocks(&bench, &begun, &release);
}

#[test]
fn nor_is_one_of_short_callbacks() {
    let bench = assembled_leader(MemoryStorage::new(), ());
    let ((began, begun), (release, released)) = (channel(), gate());
    for _ in 0..6 {
        let (began, released) = (began.clone(), released.clone());
        let callback = move |_: &Outside, _| {
            began.send(()).unwrap();
            released.wait();
        };
        bench.node.propose_then("x", callback).unwrap();
    }
    bench.deliver(2, 1, matched(7));
    only_the_last_call_blocks(&bench, &begun, &release);
}

/// A storage whose check of its files reports its beginning, and then waits.
#[derive(Clone)]
struct RemoteFiles(Sender<()>, Gate<()>);

impl Storage for RemoteFiles {
    fn load(&mut self, _: &Outside) -> Result<Stored, StorageError> {
        Ok(Stored::default())
    }

    fn write(&mut self, _: &Outside, _: Batch) -> Result<(), StorageError> {
        Ok(())
    }

    fn is_volatile(&self) -> bool {
        true
    }

    fn snapshot_store(&mut self) -> Option<Arc<dyn SnapshotStore>> {
        Some(Arc::new(self.clone()))
    }
}

impl SnapshotStore for RemoteFiles {
    fn check_files(&self) -> Result<(), StorageError> {
        let _ = self.0.send(());
        self.1.wait();
        Ok(())
    }

    fn save(
        &self,
        _: &SnapshotHead,
        _: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StorageError> {
        unreachable!("no snapshot is due")
    }

    fn open(&self, _: Position) -> Result<Box<dyn SnapshotData>, StorageError> {
        unreachable!("there is no snapshot")
    }

    fn receive(&self, _: &PartialSnapshot, _: &[u8]) -> Result<(), StorageError> {
        unreachable!("no node sends a snapshot")
    }

    fn complete(&self, _: &SnapshotHead) -> Result<(), StorageError> {
        unreachable!("no node sends a snapshot")
    }

    fn partial(&self) -> Option<PartialSnapshot> {
        None
    }
}

/// No follower needs the files, and those of the next leader may be on the same volume.
#[test]
fn a_leader_reports_a_hung_check_of_its_files_and_stays() {
    let ((began, has_begun), (release, released)) = (channel(), gate());
    let bench = assembled_leader(RemoteFiles(began, released), ());
    bench.deliver(2, 1, matched(1));
    bench.tick(1000);
    has_begun.recv_timeout(TIMEOUT).unwrap();
    pass_until(&bench.node, 2500, |node| node.metrics().disk_hung == 1);
    bench.tick(10_000);
    assert!(bench.node.is_leader());
    drop(release);
}

/// The database and the files may be on one volume. The batch begins before the files hang.
#[test]
fn with_hung_files_a_blocked_command_deposes_the_leader_and_a_long_batch_does_not() {
    let ((began, has_begun), (files, files_released)) = (channel(), gate());
    let (keeper, _, begun, release) = Keeper::blocking();
    let bench = assembled_leader(RemoteFiles(began, files_released), keeper);
    bench.node.propose_all(["x"; 200]).1.unwrap();
    for follower in [2, 3] {
        bench.deliver(follower, 1, matched(201));
    }
    // The files hang from 1 s on. A leader then waits 1.9 s for a command.
    let ends = (1..=150).map(|call| 300 + 25 * call).chain([5500, 7000]);
    for end in ends {
        begun.recv_timeout(TIMEOUT).unwrap();
        pass_until(&bench.node, end, Node::is_leader);
        release.send(Release::Done);
    }
    has_begun.recv_timeout(TIMEOUT).unwrap();
    pass_until(&bench.node, 8800, Node::is_leader);
    pass_until(&bench.node, 9000, |node| {
        node.status().no_leader == Some(NoLeader::StuckDisk)
    });
    drop((files, release));
}
