//! A state on disk across crashes. The test runs the iterations of a follower's threads itself, so
//! it can crash the node after each of them.

use std::time::Duration;

use biglock::node::{Applier, ApplyResult, Job, NodeState};
use biglock::raft::{
    Body, Chunk, ClusterId, ExpectedIdentity, HeartbeatRound, Identity, Registry, StateVersion,
    StorageId,
};
use biglock::{
    Bytes, Entry, Members, Message, Node, NodeId, Outside, Payload, Position, ResumeError,
    SessionRequest, Snapshot, SnapshotHead, StartError, Stored, Term, Time,
};
use biglock_doubles::{HookedTransport, SharedStorage};

use crate::database::{Database, Step};
use crate::harness::config;

/// An empty storage with this identity.
fn new_dir(number: u64) -> SharedStorage {
    let (folder, registry) = (StorageId(number), None);
    SharedStorage::new(Stored::default().with_identity(Some(Identity { folder, registry })))
}

fn snapshot_in(dir: &SharedStorage) -> Option<Snapshot> {
    dir.stored().snapshot.clone()
}

fn members() -> Members {
    Members::voting((1..=3).map(NodeId))
}

fn registry(cluster: u64) -> Payload {
    let folders = (1..=4).map(|id| (NodeId(id), None)).collect();
    let cluster = ClusterId(cluster);
    Payload::Registry(Box::new(Registry { cluster, folders }))
}

fn call(session: u64, sequence: u64, seen: u64, command: impl Into<Bytes>) -> Payload {
    Payload::Session(Box::new(SessionRequest::Call {
        session,
        sequence,
        seen,
        command: command.into(),
    }))
}

/// The log of a leader. Entry `n` has the log time of `n` seconds.
#[derive(Clone)]
struct History {
    cluster: u64,
    entries: Vec<Entry>,
}

impl History {
    /// Every kind of entry, repeated calls, and sessions that expire.
    fn new(cluster: u64) -> History {
        let open = |seconds| {
            let patience = Duration::from_secs(seconds);
            Payload::Session(Box::new(SessionRequest::Open { patience }))
        };
        // Its reply makes the table so large that many bookmarks have only changes.
        let long = || call(2, 1, 1, vec![b'x'; 900]);
        let payloads = [
            Payload::Noop,
            open(1000),
            long(),
            Payload::StateVersion(StateVersion(2)),
            open(4),
            call(5, 1, 1, "a"),
            registry(cluster),
            call(5, 1, 1, "a"),
            Payload::Command("b".into()),
            call(2, 2, 1, "c"),
            // The repetition at entry 8 has kept the session open.
            call(5, 2, 2, "d"),
            call(5, 1, 1, "forgotten"),
            Payload::Members(members()),
            open(100),
            call(14, 1, 1, "e"),
            call(2, 2, 1, "c"),
            call(5, 3, 3, "expired"),
            call(14, 1, 1, "e"),
            call(2, 3, 1, "f"),
            Payload::Session(Box::new(SessionRequest::Close { session: 14 })),
            call(14, 2, 2, "closed"),
            call(2, 3, 1, "f"),
            long(),
            Payload::Command("g".into()),
        ];
        let entries = Vec::new();
        History { cluster, entries }.with(payloads)
    }

    fn with(mut self, payloads: impl IntoIterator<Item = Payload>) -> History {
        for payload in payloads {
            let index = self.entries.len() as u64 + 1;
            self.entries.push(Entry {
                term: Term(if index < 9 { 1 } else { 2 }),
                time: Time::from_millis(1000 * index),
                payload,
            });
        }
        self
    }

    fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    /// The snapshot of a node that applied the entries up to `index` without a crash.
    fn snapshot(&self, index: u64) -> Snapshot {
        let (mut applier, outside) = (Applier::new(Database::default()), Outside::claim("test"));
        let entries = self.entries[..index as usize].to_vec().into();
        applier.run(&outside, Job::Apply { first: 1, entries });
        let Entry { term, time, .. } = self.entries[index as usize - 1];
        let job = Job::Snapshot {
            last: Position { term, index },
            time,
            members: members(),
        };
        match applier.run(&outside, job) {
            ApplyResult::Taken(snapshot) => snapshot,
            other => panic!("{other:?}"),
        }
    }

    /// A message with all entries up to `last`, which are committed.
    fn up_to(&self, last: u64) -> Input {
        self.append(self.entries[..last as usize].to_vec(), last)
    }

    fn append(&self, entries: Vec<Entry>, commit: u64) -> Input {
        let term = entries.last().unwrap().term;
        let body = Body::AppendEntries {
            prev: Position::default(),
            entries: entries.into(),
            commit,
            beat: HeartbeatRound::default(),
        };
        self.message(term, body)
    }

    fn install(&self, index: u64) -> Input {
        let Snapshot {
            last, time, data, ..
        } = self.snapshot(index);
        let head = SnapshotHead {
            last,
            time,
            members: members(),
            length: data.len() as u64,
        };
        let chunk = Chunk {
            last,
            head: Some(head),
            offset: 0,
            bytes: data,
        };
        let beat = HeartbeatRound::default();
        self.message(last.term, Body::InstallSnapshot { chunk, beat })
    }

    fn message(&self, term: Term, request: Body) -> Input {
        let (cluster, folder) = (Some(ClusterId(self.cluster)), None);
        let (to, request) = (ExpectedIdentity { cluster, folder }, Box::new(request));
        Input::Message(Message {
            from: NodeId(1 + term.0),
            to: NodeId(1),
            term,
            body: Body::Addressed { to, request },
        })
    }
}

#[derive(Clone)]
enum Input {
    Message(Message),
    TakeSnapshot,
}

/// Node 1 without threads.
struct Follower {
    node: Node,
}

impl Follower {
    fn start(dir: &SharedStorage, database: &Database) -> Result<Follower, StartError> {
        let wire = HookedTransport::unconnected();
        let storage = biglock_doubles::HookedStorage::new(dir.clone()).volatile(true);
        let threads = Node::assemble(config(1, 3), storage, wire, database.reopen(), None)?;
        let node = Node::over(threads);
        Ok(Follower { node })
    }

    fn inspect<T>(&self, at: impl FnOnce(&NodeState) -> T) -> T {
        let monitor = self.node.internals().monitor();
        monitor.enter(&mut Outside::claim("test"), "inspect", |state| at(state))
    }

    /// Runs iterations in a random order, but at most `limit`. Returns whether no work is left.
    fn run(&self, inputs: &[Input], random: &mut fastrand::Rng, limit: usize) -> bool {
        let (threads, outside) = (self.node.internals(), &mut Outside::claim("test"));
        let mut inputs = inputs.iter();
        for _ in 0..limit {
            let (writes, applies) =
                self.inspect(|state| (state.has_write(), state.has_apply_work()));
            let due = [writes, applies, inputs.len() > 0];
            match random.choice(Vec::from_iter((0..3).filter(|thread| due[*thread]))) {
                None => return true,
                Some(0) => threads.disk_iteration(outside).unwrap(),
                Some(1) => threads.apply_iteration(outside).unwrap(),
                Some(_) => match inputs.next().unwrap() {
                    Input::Message(message) => threads.receive(outside, message.clone()),
                    Input::TakeSnapshot => drop(self.node.snapshot_async().started()),
                },
            }
        }
        false
    }

    /// Handles each input completely.
    fn handle(&self, inputs: impl IntoIterator<Item = Input>) {
        for input in inputs {
            assert!(self.run(&[input], &mut fastrand::Rng::with_seed(0), 100));
        }
    }
}

#[test]
fn a_crash_at_any_point_changes_neither_the_state_nor_the_sessions() {
    let history = History::new(7);
    let expected = Vec::from_iter((1..=history.len()).map(|index| history.snapshot(index)));
    // The first leader sends an entry that the second one replaces.
    let mut replaced = history.entries[..8].to_vec();
    replaced.push(replaced[5].clone());
    replaced[8].time = replaced[7].time;
    let mut inputs = Vec::from_iter((1..=7).map(|last| history.up_to(last)));
    inputs.push(history.append(replaced, 8));
    inputs.extend([history.up_to(10), Input::TakeSnapshot, history.up_to(12)]);
    inputs.extend([history.up_to(13), history.install(16)]);
    inputs.extend((17..=history.len()).map(|last| history.up_to(last)));

    let (mut longest_list, mut skipped_snapshots) = (0, 0);
    for seed in 0..6 {
        for crash_after in 0.. {
            println!("seed {seed}, a crash after {crash_after} iterations");
            let (dir, database) = (new_dir(1), Database::default());
            let random = &mut fastrand::Rng::with_seed(seed);
            let follower = Follower::start(&dir, &database).unwrap();
            if follower.run(&inputs, random, crash_after) {
                break;
            }
            drop(follower);
            // A state that is not synced loses its last batches.
            let kept = database
                .file()
                .batches
                .len()
                .saturating_sub(seed as usize % 3);
            database.file().batches.truncate(kept);

            let (state, restores) = (database.committed(), database.file().restores);
            let snapshot = snapshot_in(&dir).map_or(0, |snapshot| snapshot.last.index);
            let follower = Follower::start(&dir, &database).unwrap();
            assert!(follower.run(&[], random, 100));
            let applied = follower.inspect(|state| state.raft.applied());
            assert_eq!(applied, state.index.max(snapshot));
            let restored = database.file().restores > restores;
            assert_eq!(restored, state.index < snapshot);
            skipped_snapshots += usize::from(snapshot > 0 && !restored);
            longest_list = longest_list.max(state.bookmarks.len());

            // A snapshot shows all that the node has derived from the log.
            for rest in [&[][..], &inputs] {
                assert!(follower.run(rest, random, 1000));
                follower.handle([Input::TakeSnapshot]);
                if let Some(snapshot) = snapshot_in(&dir) {
                    assert_eq!(snapshot, expected[snapshot.last.index as usize - 1]);
                }
            }
            assert_eq!(snapshot_in(&dir).as_ref(), expected.last());
            assert_eq!(database.committed().commands.len(), 8);
        }
    }
    assert!(longest_list > 3 && skipped_snapshots > 0);
}

#[test]
fn bookmarks_grow_with_the_changes_and_take_at_most_twice_the_room_of_the_sessions() {
    let calls = (0..100).map(|_| call(2, 3, 1, "f"));
    let history = History::new(7).with(calls);
    let (_, database) = after(1, (24..=history.len()).map(|last| history.up_to(last)));
    let batches = &database.file().batches;
    let table = batches[0].bookmarks[0].len();
    let sizes = batches.iter().map(|batch| batch.bookmarks.concat().len());
    assert!(sizes.max().unwrap() <= 2 * table);
    let written = batches
        .iter()
        .map(|batch| batch.bookmarks.last().unwrap().len());
    assert!(written.sum::<usize>() < batches.len() * table / 4);
}

/// The directory with this number and the database of a follower after these inputs.
fn after(number: u64, inputs: impl IntoIterator<Item = Input>) -> (SharedStorage, Database) {
    let (dir, database) = (new_dir(number), Database::default());
    Follower::start(&dir, &database).unwrap().handle(inputs);
    (dir, database)
}

/// Why the node does not start. The state must stay as it is.
fn refusal(dir: &SharedStorage, database: &Database) -> ResumeError {
    let before = database.committed();
    let Err(StartError::Resume(why)) = Follower::start(dir, database) else {
        panic!("the state is not refused");
    };
    assert_eq!(database.committed(), before);
    why
}

#[test]
fn a_state_ahead_of_the_log_is_refused() {
    let history = History::new(7);
    let (_, database) = after(1, [history.up_to(12)]);
    for (dir, end) in [(new_dir(2), 0), (after(1, [history.up_to(11)]).0, 11)] {
        let why = refusal(&dir, &database);
        assert!(matches!(why, ResumeError::Ahead { state: 12, log, .. } if log == end));
        assert!(why.to_string().contains("ahead of the log"), "{why}");
    }
}

#[test]
fn a_state_of_another_cluster_is_refused_wherever_it_ends() {
    let (ours, theirs) = (History::new(7), History::new(8));
    let (dir, _) = after(1, [ours.up_to(12), Input::TakeSnapshot, ours.up_to(20)]);
    for last in [10, 12, 15, 24] {
        let why = refusal(&dir, &after(2, [theirs.up_to(last)]).1);
        assert!(matches!(why, ResumeError::OtherCluster { .. }), "{why}");
    }
}

#[test]
fn a_state_of_another_log_is_refused_without_an_identity() {
    let ours = History::new(7);
    let (dir, _) = after(1, [ours.up_to(4), Input::TakeSnapshot, ours.up_to(6)]);
    let changes: [fn(&mut Entry); 2] = [
        |entry| entry.term = Term(2),
        |entry| entry.time = Time::from_millis(9000),
    ];
    for (change, last) in changes
        .into_iter()
        .flat_map(|change| [(change, 3), (change, 4), (change, 5)])
    {
        let mut theirs = ours.clone();
        change(&mut theirs.entries[last - 1]);
        let why = refusal(&dir, &after(2, [theirs.up_to(last as u64)]).1);
        assert!(matches!(why, ResumeError::OtherLog { .. }), "{why}");
    }
}

#[test]
fn a_state_of_another_member_or_from_before_a_recovery_fits() {
    let history = History::new(7).with([registry(9)]);
    let (_, database) = after(2, [history.up_to(20)]);
    for last in [24, 25] {
        let (dir, _) = after(1, [history.up_to(last)]);
        let follower = Follower::start(&dir, &database).unwrap();
        assert_eq!(follower.inspect(|state| state.raft.applied()), 20);
    }
}

/// Once a snapshot covers the recovery, nothing shows which of the old cluster's entries it kept.
#[test]
fn a_state_that_falls_back_behind_a_compacted_recovery_must_be_rebuilt() {
    let old = History::new(7).with([Payload::Command("lost".into())]);
    let mut recovered = History::new(7).with([registry(9), Payload::Noop]);
    recovered.cluster = 9;
    let (_, database) = after(2, [old.up_to(20)]);
    let (dir, _) = after(1, [recovered.up_to(26)]);
    let follower = Follower::start(&dir, &database).unwrap();
    follower.handle([recovered.up_to(26), Input::TakeSnapshot]);
    drop(follower);
    let complete = database.committed();
    database.file().batches.truncate(1);

    for state in [database, after(2, [old.up_to(25)]).1] {
        let why = refusal(&dir, &state).to_string();
        assert!(why.contains("before a restore or recovery"), "{why}");
        assert!(why.contains("with an empty state"), "{why}");
    }
    let empty = Database::default();
    let follower = Follower::start(&dir, &empty).unwrap();
    assert!(follower.run(&[], &mut fastrand::Rng::with_seed(0), 100));
    assert_eq!(empty.committed().index, 26);
    assert_eq!(empty.committed().commands, complete.commands);
}

/// A new member passes through the identity that its cluster had before a recovery.
#[test]
fn a_state_fits_its_own_directory_if_that_knows_a_later_identity() {
    let history = History::new(7).with([registry(9)]);
    let inputs = [history.up_to(20), history.up_to(25), Input::TakeSnapshot];
    let (dir, database) = after(1, inputs);
    database.file().batches.truncate(1);
    let follower = Follower::start(&dir, &database).unwrap();
    assert!(follower.run(&[], &mut fastrand::Rng::with_seed(0), 100));
    assert_eq!(database.committed().index, 25);
}

#[test]
fn bookmarks_that_are_damaged_missing_or_unreadable_are_refused() {
    let history = History::new(7);
    let (dir, database) = after(1, (3..=6).map(|last| history.up_to(last)));
    let intact = database.committed().bookmarks;
    assert_eq!(intact.len(), 4);
    let with = |change: &dyn Fn(&mut Vec<Bytes>)| {
        let mut bookmarks = intact.clone();
        change(&mut bookmarks);
        database.file().batches.last_mut().unwrap().bookmarks = bookmarks;
        refusal(&dir, &database)
    };
    let is_damaged = |why, at| matches!(why, ResumeError::Damaged { number, .. } if number == at);
    assert!(is_damaged(with(&|all| drop(all.remove(0))), 1));
    assert!(is_damaged(with(&|all| drop(all.remove(1))), 2));
    assert!(is_damaged(with(&|all| all.swap(2, 3)), 3));
    assert!(is_damaged(with(&|all| all.push(all[0].clone())), 5));
    for at in 0..intact[3].len() {
        assert!(is_damaged(with(&|all| all[3].truncate(at)), 4));
        let mut flipped = intact[3].to_vec();
        flipped[at] ^= 1;
        assert!(is_damaged(with(&|all| all[3] = flipped.clone().into()), 4));
    }
    let later = [&[3][..], &crc32fast::hash(&[3]).to_be_bytes()].concat();
    let why = with(&|all| all.push(later.clone().into()));
    assert!(matches!(why, ResumeError::LaterRelease));

    database.file().failing = Some(Step::Bookmarks);
    let why = refusal(&dir, &database).to_string();
    assert!(why.ends_with("bookmarks: the database is full"), "{why}");
}

/// Databases keep bookmarks across upgrades, so their bytes are fixed.
#[test]
fn bookmarks_keep_their_bytes() {
    let history = History::new(7);
    let (_, database) = after(1, [history.up_to(7), history.up_to(15)]);
    let bookmarks = database.committed().bookmarks;
    // A bookmark begins with its format, and ends with the checksum of its other bytes.
    let in_format = |format: u8| {
        Vec::from_iter(bookmarks.iter().map(|bookmark| {
            let bytes = [&[format], &bookmark[1..bookmark.len() - 4]].concat();
            [&bytes[..], &crc32fast::hash(&bytes).to_be_bytes()].concat()
        }))
    };
    let ends = |format: u8| {
        let checksum = |bytes: &[u8]| u32::from_be_bytes(*bytes.last_chunk().unwrap());
        Vec::from_iter(in_format(format).iter().map(|it| (it.len(), checksum(it))))
    };
    assert_eq!(bookmarks, in_format(2));
    assert_eq!(ends(2), [(1166, 3082091236), (517, 666003988)]);
    assert_eq!(ends(1), [(1166, 1825948314), (517, 2036073591)]);
}
