//! Backups: what they contain, and which ones are refused.

mod unfinished;

use std::fs;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use biglock::backup::{self, BackupError, RestoreOptions};
use biglock::kv::{Command, KvStore};
use biglock::{
    Config, LocalNetwork, MemoryStorage, Node, NodeId, Outside, SessionReply, SessionRequest,
    Storage, Stored, Term,
};
use biglock_doubles::data_dir::{load, open};
use biglock_doubles::watchdog::start_node;

use crate::dir;

/// The length of the head and of a block, each with its checksum.
const HEAD: usize = 51;
const BLOCK: usize = (64 << 10) + 4;

/// Starts the only member of a cluster.
fn start(id: u64, storage: impl Storage + 'static) -> (Node, KvStore) {
    let mut config = Config::new(id, [id]);
    // A proposal fails after ten of these timeouts, which must suffice on a busy machine.
    config.election_timeout_max = Duration::from_millis(500);
    let (store, transport) = (KvStore::new(), LocalNetwork::new().transport(id));
    let node = start_node(config, storage, transport, store.clone()).unwrap();
    node.wait_for_leader(Duration::from_secs(60)).unwrap();
    (node, store)
}

fn put(node: &Node, key: &str, value: Vec<u8>) {
    let proposal = node.propose(Command::put(key, value)).unwrap();
    proposal.wait().unwrap();
}

/// A backup of three blocks.
fn backup_of(byte: u8) -> Vec<u8> {
    let (node, _) = start(1, MemoryStorage::new());
    put(&node, "key", vec![byte; 150_000]);
    bytes_of(&node)
}

fn bytes_of(node: &Node) -> Vec<u8> {
    let mut bytes = Vec::new();
    node.backup().unwrap().read_to_end(&mut bytes).unwrap();
    bytes
}

#[test]
fn a_backup_has_the_state_of_its_beginning_while_later_snapshots_replace_its_file() {
    let dir = dir();
    let (node, _) = start(1, open(&dir.path().join("old"), 1));
    put(&node, "key", vec![1; 200_000]);
    let taken = node.backup().unwrap();
    for byte in 2..5 {
        put(&node, "key", vec![byte; 200_000]);
        node.snapshot().unwrap();
    }
    let (file, info) = (dir.path().join("backup"), taken.info());
    assert_eq!(backup::save(taken, &file).unwrap(), info);
    let bytes = fs::read(&file).unwrap();
    assert_eq!(bytes.len() as u64, info.length);
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o77, 0);
    }
    let again = backup::save(node.backup().unwrap(), &file).unwrap_err();
    assert!(again.to_string().contains("already exists"), "{again}");

    let on_disk = open(&dir.path().join("new"), 7);
    let storages: [Box<dyn Storage>; 2] = [Box::new(on_disk), Box::new(MemoryStorage::new())];
    for mut storage in storages {
        assert_eq!(backup::restore(&*bytes, &mut storage, 7).unwrap(), info);
        let second = backup::restore(&*bytes, &mut storage, 7);
        assert!(matches!(second, Err(BackupError::NotEmpty)), "{second:?}");
        let (restored, store) = start(7, storage);
        put(&restored, "other", vec![]);
        assert!(store.get("key").unwrap() == vec![1; 200_000]);
        assert_eq!(restored.status().members, [NodeId(7)].into());
    }
}

#[test]
fn an_idle_node_replaces_the_damaged_snapshot_that_a_backup_finds() {
    // In the head of the file, and in its last block.
    for place in [|_| 20, |length| length - 10] as [fn(usize) -> usize; 2] {
        let dir = dir();
        let (node, _) = start(1, open(dir.path(), 1));
        put(&node, "key", vec![1; 200_000]);
        // The other two entries begin the term, and give the cluster its identity.
        node.wait_for_applied(3, Duration::from_secs(60)).unwrap();
        let damaged = node.snapshot().unwrap();
        let files = fs::read_dir(dir.path()).unwrap();
        let mut files = files.map(|entry| entry.unwrap().path());
        let is_snapshot = |path: &PathBuf| path.to_str().unwrap().contains("snapshot-");
        let file = files.find(is_snapshot).unwrap();
        let mut bytes = fs::read(&file).unwrap();
        let at = place(bytes.len());
        bytes[at] ^= 4;
        fs::write(&file, bytes).unwrap();

        let error = node.backup().unwrap_err().to_string();
        let names_file = error.contains(file.to_str().unwrap());
        assert!(names_file && error.contains("repeat the backup"), "{error}");
        let next = damaged.index + 1;
        node.wait_for_applied(next, Duration::from_secs(60))
            .unwrap();
        let info = backup::verify(node.backup().unwrap()).unwrap();
        assert_eq!(info.last.index, next);
    }
}

#[test]
fn each_restored_cluster_has_an_identity_of_its_own() {
    let bytes = backup_of(1);
    let [first, second] = [dir(), dir()].map(|dir| {
        backup::restore(&*bytes, &mut open(dir.path(), 1), 1).unwrap();
        let identity = open(dir.path(), 1).identity(&Outside::claim("test"));
        identity.unwrap().unwrap().registry.unwrap().1.cluster
    });
    assert_ne!(first, second);
}

#[test]
fn a_truncated_or_damaged_backup_is_refused_and_leaves_nothing() {
    let (sound, other) = (backup_of(1), backup_of(2));
    let (second, third, end) = (HEAD + BLOCK, HEAD + 2 * BLOCK, sound.len());
    let flipped = |at: usize| {
        let mut bytes = sound.clone();
        bytes[at] ^= 4;
        bytes
    };
    for at in (0..HEAD + 8).chain([second - 1, second, end - 1]) {
        assert!(backup::verify(&*flipped(at)).is_err(), "byte {at}");
        assert!(backup::verify(&sound[..at]).is_err(), "{at} bytes");
    }
    let swapped = [
        &sound[..HEAD],
        &sound[second..third],
        &sound[HEAD..second],
        &sound[third..],
    ];
    let dir = dir();
    for (bytes, why) in [
        (Vec::new(), "truncated in its header"),
        (sound[..third].to_vec(), "truncated, it has 131131 of"),
        (flipped(0), "is not a Biglock backup"),
        (flipped(14), "has format 5"),
        (flipped(20), "damaged in its header"),
        (flipped(HEAD), "damaged between bytes 51 and 65591"),
        (flipped(end - 5), "damaged between"),
        (swapped.concat(), "damaged between"),
        (
            [&sound[..third], &other[third..]].concat(),
            "damaged between",
        ),
        ([&sound[..], &[0]].concat(), "has more than"),
    ] {
        let mut storage = open(&dir.path().join("node"), 1);
        for error in [
            backup::save(&*bytes, dir.path().join("copy")).unwrap_err(),
            backup::restore(&*bytes, &mut storage, 1).unwrap_err(),
        ] {
            let is_invalid = matches!(error, BackupError::Invalid(_));
            assert!(is_invalid && error.to_string().contains(why), "{error}");
        }
        assert_eq!(load(&mut storage), Stored::default());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}

#[test]
fn a_backup_of_the_first_format_stays_readable() {
    let head = [1, 2, 3, 5].map(u64::to_be_bytes).concat();
    let bytes = [
        &b"biglock-backup\x01"[..],
        &head,
        b"\xc9\xb9\x76\x80",
        b"state",
        b"\x8c\x96\x34\xb1",
    ]
    .concat();
    let info = backup::verify(&*bytes).unwrap();
    assert_eq!((info.last.term.0, info.last.index, info.length), (1, 2, 60));
}

/// Starts a new cluster from a backup.
fn restored(bytes: &[u8]) -> Node {
    let mut storage = MemoryStorage::new();
    backup::restore(bytes, &mut storage, 1).unwrap();
    start(1, storage).0
}

fn ask(node: &Node, request: SessionRequest) -> SessionReply {
    node.call(request).unwrap().wait().unwrap()
}

fn open_sessions(node: &Node) -> [u64; 5] {
    let patience = Duration::from_secs(3600);
    [(); 5].map(|()| match ask(node, SessionRequest::Open { patience }) {
        SessionReply::Opened { session } => session,
        other => panic!("{other:?}"),
    })
}

#[test]
fn a_session_exists_only_in_the_cluster_that_opened_it() {
    let (first, _) = start(1, MemoryStorage::new());
    let in_backup = open_sessions(&first);
    let bytes = bytes_of(&first);
    let (one, other) = (restored(&bytes), restored(&bytes));
    let in_later_backup = open_sessions(&one);
    let child = restored(&bytes_of(&one));

    let clusters = [first, one, other, child];
    let mut sessions = clusters
        .each_ref()
        .map(|cluster| open_sessions(cluster).to_vec());
    sessions[0].extend(in_backup);
    sessions[1].extend(in_later_backup);
    for (cluster, node) in clusters.iter().enumerate() {
        for (owner, numbers) in sessions.iter().enumerate() {
            for &session in numbers {
                let call = SessionRequest::Call {
                    session,
                    sequence: 1,
                    seen: 1,
                    command: Command::put("key", "value").into(),
                };
                let exists = ask(node, call) != SessionReply::Expired;
                assert_eq!(exists, cluster == owner, "{session} in cluster {cluster}");
            }
        }
    }
}

#[test]
fn a_restore_raises_the_term_on_request_and_never_lowers_it() {
    let bytes = backup_of(1);
    let of_backup = backup::verify(&*bytes).unwrap().last.term.0;
    let mut options = RestoreOptions::default();
    for above in [0, 5000, (1 << 48) - 1] {
        let mut storage = MemoryStorage::new();
        options.above_term = Term(above);
        backup::restore_with(&*bytes, &mut storage, 1, &options).unwrap();
        let token = start(1, storage).0.confirm_leadership().unwrap();
        assert!(token.0 > above.max(of_backup), "{token} after {above}");
    }
    options.above_term = Term(u64::MAX);
    let refused = backup::restore_with(&*bytes, &mut MemoryStorage::new(), 1, &options);
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("nodes accept no term above"), "{error}");
}

#[test]
fn each_restore_leads_with_a_higher_term_than_the_one_before() {
    let (first, mut token) = (backup_of(1), Term(0));
    let mut latest = first.clone();
    for round in 0..12 {
        let (mut storage, bytes) = (MemoryStorage::new(), [&first, &latest][round % 2]);
        backup::restore(&**bytes, &mut storage, 1).unwrap();
        let node = start(1, storage).0;
        let earlier = std::mem::replace(&mut token, node.confirm_leadership().unwrap());
        assert!(token > earlier, "{token} after {earlier}");
        latest.clear();
        node.backup().unwrap().read_to_end(&mut latest).unwrap();
    }
}

/// A backup of one block with another number in its head, and matching checksums.
fn with_field(offset: usize, value: u64) -> Vec<u8> {
    let mut bytes = bytes_of(&start(1, MemoryStorage::new()).0);
    bytes[offset..offset + 8].copy_from_slice(&value.to_be_bytes());
    let (head, data) = (&bytes[..HEAD - 4], &bytes[HEAD..bytes.len() - 4]);
    let [first, second] = [head, &[head, data].concat()].map(crc32fast::hash);
    [head, &first.to_be_bytes(), data, &second.to_be_bytes()].concat()
}

#[test]
fn the_head_of_a_backup_has_the_limits_of_a_message() {
    let (term, index, time) = (15, 23, 31);
    for (field, why) in [(term, "term"), (index, "index"), (time, "time")] {
        let bytes = with_field(field, u64::MAX / 2 + 1);
        let restore = backup::restore(&*bytes, &mut MemoryStorage::new(), 1);
        for error in [restore.unwrap_err(), backup::verify(&*bytes).unwrap_err()] {
            let is_invalid = matches!(error, BackupError::Invalid(_));
            assert!(is_invalid && error.to_string().contains(why), "{error}");
        }
        for value in [0, 1 << 48] {
            put(&restored(&with_field(field, value)), "key", vec![]);
        }
    }
    // The indexes that a restore skips count, too.
    let bytes = with_field(index, u64::MAX / 2);
    assert!(backup::restore(&*bytes, &mut MemoryStorage::new(), 1).is_err());
}

/// The end of an input, which runs a function.
struct AtEnd<F>(F);

impl<F: FnMut() -> io::Result<()>> Read for AtEnd<F> {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.0().map(|()| 0)
    }
}

#[test]
fn a_complete_backup_is_never_deleted() {
    let (bytes, dir) = (backup_of(1), dir());
    let [interrupted, taken] = ["interrupted", "taken"].map(|name| dir.path().join(name));
    let fails = AtEnd(|| Err(io::Error::other("interrupted")));
    backup::save(bytes.chain(fails), &interrupted).unwrap();
    assert!(fs::read(&interrupted).unwrap() == bytes);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);

    let takes_name = AtEnd(|| fs::write(&taken, "another backup"));
    let error = backup::save(bytes.chain(takes_name), &taken).unwrap_err();
    let BackupError::Kept { path, .. } = &error else {
        panic!("{error}");
    };
    let (text, name) = (error.to_string(), path.to_str().unwrap());
    assert!(
        text.contains(name) && text.contains("already exists"),
        "{text}"
    );
    assert!(fs::read(path).unwrap() == bytes);
    assert_eq!(fs::read(&taken).unwrap(), b"another backup");
}
