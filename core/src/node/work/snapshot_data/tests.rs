//! Restoring snapshots whose session table is damaged.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock_doubles::altered;
use bytes::Bytes;

use super::*;
use crate::kv::KvStore;
use crate::node::work::applier::{Applier, ApplyResult, Job, apply_entry};
use crate::raft::{ClusterId, Entry, Payload, Registry, SessionRequest, StorageId};
use crate::{Members, NodeId, Outside, Snapshot, StateMachine, Term, Time};

/// The position of the last entry of `history`.
const LAST: Position = Position {
    term: Term(1),
    index: 6,
};

fn entry(payload: Payload) -> Entry {
    Entry {
        term: LAST.term,
        time: Time::ZERO,
        payload,
    }
}

fn open() -> Entry {
    let patience = Duration::from_secs(60);
    entry(Payload::Session(SessionRequest::Open { patience }.into()))
}

/// The log of a recovered cluster, whose clients see session IDs far above the log's indexes. Its
/// last entry opens a session.
pub(crate) fn history() -> [Entry; LAST.index as usize] {
    let registry = Registry {
        cluster: ClusterId::recovered(StorageId(7)),
        folders: BTreeMap::new(),
    };
    let call = |session| {
        let request = SessionRequest::Call {
            session,
            sequence: 1,
            seen: 1,
            command: "command".into(),
        };
        entry(Payload::Session(request.into()))
    };
    let registry = entry(Payload::Registry(registry.into()));
    [registry, open(), call(2), open(), call(4), open()]
}

/// The sessions after `history`, where each command is its own reply.
fn sessions() -> Sessions {
    let mut sessions = Sessions::default();
    for (index, entry) in (1..).zip(&history()) {
        apply_entry(&mut sessions, index, entry, Bytes::copy_from_slice).unwrap();
    }
    sessions
}

/// Checks that the table's total is the size of its replies, and that only entries up to `last`
/// have opened its sessions.
pub(crate) fn assert_consistent(sessions: &Sessions, last: u64) {
    type Session = (Time, Duration, u64, BTreeMap<u64, Bytes>);
    let (open, _soonest, total): (BTreeMap<u64, Session>, Time, u64) =
        codec::decode(&codec::encode(sessions)).unwrap();
    let replies = open.values().flat_map(|(.., replies)| replies.values());
    let sizes = replies.map(|reply| 16 + reply.len() as u64);
    assert_eq!(total, sizes.sum::<u64>());
    assert!(open.keys().all(|&id| id <= last), "{open:?}");
}

/// Restores a snapshot at `last` that starts with `table`, both from memory and from a file.
/// Returns the sessions in the next snapshot.
fn restore(table: &[u8], last: Position) -> Result<Sessions, String> {
    let snapshot = Snapshot {
        last,
        time: Time::ZERO,
        members: Members::voting([NodeId(1)]),
        data: [table, &KvStore::new().snapshot()].concat().into(),
    };
    let outside = Outside::claim("test");
    let [from_memory, from_file] = [false, true].map(|is_file| {
        let mut applier = Applier::new(KvStore::new());
        let result = if is_file {
            applier.restore_stored(last, &mut &snapshot.data[..])
        } else {
            applier.run(&outside, Job::Restore(snapshot.clone()))
        };
        if let ApplyResult::Failed(why) = result {
            return Err(why.to_string());
        }
        let job = Job::Snapshot {
            last,
            time: snapshot.time,
            members: snapshot.members.clone(),
        };
        match applier.run(&outside, job) {
            ApplyResult::Taken(next) => Ok(next.data),
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(from_memory.as_ref().ok(), from_file.as_ref().ok());
    // Use the plain decoder, which repairs nothing.
    let (data, state) = (from_memory?, KvStore::new().snapshot().len());
    let table = &data[HEAD..data.len() - state];
    let (sessions, _): (Sessions, Option<RegistryAt>) = codec::decode(table).unwrap();
    Ok(sessions)
}

#[test]
fn a_false_total_is_recomputed() {
    let valid = encode_sessions(&sessions());
    let end = HEAD + codec::encode(&sessions()).len();
    for total in [0, 1 << 56, u64::MAX] {
        let mut table = valid.clone();
        table[end - 8..end].copy_from_slice(&total.to_be_bytes());
        let restored = restore(&table, LAST).unwrap();
        assert_eq!(codec::encode(&restored), valid[HEAD..end]);
    }
}

#[test]
fn a_session_that_a_later_entry_would_open_is_damage() {
    let (table, mut last) = (encode_sessions(&sessions()), LAST);
    assert_eq!(restore(&table, last).unwrap().len(), 3);
    last.index -= 1;
    assert_eq!(restore(&table, last), Err(damaged().to_string()));
}

#[test]
fn a_snapshot_without_a_position_may_have_any_session() {
    let restored = restore(&encode_sessions(&sessions()), Position::default());
    assert_eq!(restored.unwrap().len(), 3);
}

#[test]
fn an_altered_table_is_refused_or_consistent() {
    let (rng, valid) = (
        &mut fastrand::Rng::with_seed(1),
        encode_sessions(&sessions()),
    );
    let mut accepted = 0;
    for _ in 0..3000 {
        if let Ok(sessions) = restore(&altered(rng, &valid), LAST) {
            assert_consistent(&sessions, LAST.index);
            accepted += 1;
        }
    }
    assert!(accepted > 300, "{accepted}");
}

#[test]
fn an_altered_table_allocates_little() {
    let (rng, valid) = (
        &mut fastrand::Rng::with_seed(1),
        encode_sessions(&sessions()),
    );
    for _ in 0..3000 {
        let table = altered(rng, &valid);
        let heap = allocation_counter::measure(|| drop(split_sessions(&table, LAST.index)));
        assert!(heap.bytes_max < 64 << 10, "{table:?}");
    }
}
