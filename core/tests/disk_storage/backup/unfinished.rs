//! Directories with the marker of a killed `biglock restore` or `biglock recover`.

use std::fs;

use biglock::raft::{ClusterId, Registry, StorageId};
use biglock::{Batch, DiskStorage, Members, NodeId, Outside, Payload, Storage};
use biglock_doubles::data_dir::{entry, load, open, refusal, snapshot, state, write};

use self::Step::*;
use crate::{FILE, dir};

const MARKER: &str = "biglock.unfinished";

/// Something that a command or a node does to the directory.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// A node's first write.
    Bootstrap,
    /// A vote and an entry.
    Lead,
    Compact,
    CreateIdentity,
    /// An entry that registers the directory, or the original if this is a copy.
    Register,
    /// The node stores the registry of its last entry.
    CommitRegistry,
    /// A write of `restore` or `recover`.
    NewCluster,
    /// What `recover` stored just before its two entries, up to release 0.3.8.
    EarlyRegistry,
}

fn run(storage: &mut DiskStorage, steps: &[Step]) {
    let mut folder = StorageId(7);
    for step in steps {
        let stored = load(storage);
        let (last, term) = (stored.log.last(), stored.hard_state.term.0);
        let (mut batch, alone) = (Batch::new(stored.hard_state), Members::voting([NodeId(1)]));
        let registry = Registry {
            cluster: ClusterId(1),
            folders: [(NodeId(1), Some(folder))].into(),
        };
        match step {
            Bootstrap => batch = batch.with_founders(alone),
            Lead => {
                batch.hard_state = state(term + 1, Some(1));
                batch = batch.with_log(last.index + 1, vec![entry(term + 1, "command")]);
            }
            Compact => batch = batch.with_snapshot(snapshot(last.term.0, last.index, "state")),
            CreateIdentity => {
                folder = storage
                    .identity(&Outside::claim("test"))
                    .unwrap()
                    .unwrap()
                    .folder;
                continue;
            }
            Register => {
                let mut entry = entry(term, "");
                entry.payload = Payload::Registry(registry.into());
                batch = batch.with_log(last.index + 1, vec![entry]);
            }
            CommitRegistry => batch.registry = Some((last.index, registry)),
            NewCluster => batch = Batch::new(state(term + 1, None)).with_founders(alone),
            EarlyRegistry => batch.registry = Some((last.index + 2, registry)),
        }
        write(storage, &batch);
    }
}

fn opens_after(steps: &[Step]) -> bool {
    let dir = dir();
    run(&mut open(dir.path(), 1), steps);
    fs::write(dir.path().join(MARKER), "").unwrap();
    let attempt = || {
        DiskStorage::open(dir.path(), 1)
            .map(drop)
            .map_err(|why| why.to_string())
    };
    let result = attempt();
    assert_eq!(attempt(), result, "{steps:?}");
    result
        .inspect_err(|why| assert!(why.contains("run it again"), "{why}"))
        .is_ok()
}

#[test]
fn a_directory_that_only_a_command_has_written_is_refused() {
    let histories: [&[Step]; 7] = [
        // `restore`
        &[],
        &[CreateIdentity],
        &[CreateIdentity, NewCluster],
        // `recover`, which copies the log but not the identity
        &[Bootstrap, Lead],
        &[Bootstrap, Lead, Compact, NewCluster, CreateIdentity],
        // `recover` up to release 0.3.8
        &[Bootstrap, Lead, Register, Lead, CreateIdentity],
        &[Bootstrap, Lead, Compact, CreateIdentity, EarlyRegistry],
    ];
    for steps in histories {
        assert!(!opens_after(steps), "{steps:?}");
    }
}

#[test]
fn a_directory_in_which_a_node_has_run_since_opens() {
    let life = [
        Bootstrap,
        CreateIdentity,
        Lead,
        Compact,
        Register,
        CommitRegistry,
        Compact,
    ];
    let after_commands: [&[Step]; 3] = [
        &[CreateIdentity, NewCluster, Lead],
        &[
            Bootstrap,
            Lead,
            Register,
            CreateIdentity,
            NewCluster,
            Register,
            Lead,
        ],
        &[
            Bootstrap,
            Lead,
            Register,
            CreateIdentity,
            Lead,
            CommitRegistry,
        ],
    ];
    for steps in (2..=life.len())
        .map(|end| &life[..end])
        .chain(after_commands)
    {
        assert!(opens_after(steps), "{steps:?}");
    }
}

#[test]
fn a_partial_copy_is_reported_as_incomplete_and_left_unchanged() {
    let dir = dir();
    let log = dir.path().join(FILE);
    fs::write(dir.path().join(MARKER), "").unwrap();
    assert!(refusal(dir.path(), 1).contains("is incomplete"));
    assert!(!log.exists());
    fs::write(&log, "biglock").unwrap();
    assert!(refusal(dir.path(), 1).contains("is incomplete"));
}
