//! Programs whose types differ, although they claim the same version.

use std::path::Path;

use biglock::raft::StateVersion;
use biglock::typed::{self, Command, TypedError};
use biglock::{DiskStorage, Outside, SessionReply, SessionRequest, Storage, codec, disk_parts};
use biglock_doubles::SharedStorage;
use serde::{Deserialize, Serialize};

use super::programs::{
    alone, appended, assert_stops, first, inserted, only, text, widened, write_earlier_log,
};
use crate::harness::TIMEOUT;

#[test]
fn a_node_stops_at_an_accepted_command_that_it_cannot_read() {
    let storage = SharedStorage::default();
    let node = alone(storage.clone(), only::<appended::Journal>()).unwrap();
    for order in [appended::Order::Charge(1), appended::Order::Refund(2)] {
        node.propose(&order).unwrap().wait().unwrap();
    }
    drop(node);
    assert_stops(storage.clone(), only::<first::Journal>(), "entry 3");
    assert_stops(storage.clone(), only::<inserted::Journal>(), "entry 2");
    let node = alone(storage, only::<appended::Journal>()).unwrap();
    assert_eq!(text(&node), "Charge(1)@1, Refund(2)@1");
}

#[test]
fn a_refused_call_does_not_run_when_it_reaches_a_program_that_reads_it() {
    let storage = SharedStorage::default();
    let node = alone(storage.clone(), only::<first::Journal>()).unwrap();
    let open = SessionRequest::Open { patience: TIMEOUT };
    let session = node.node().call(open).unwrap().index();
    let call = SessionRequest::Call {
        session,
        sequence: 1,
        seen: 1,
        command: typed::encode(&appended::Order::Refund(2)).unwrap(),
    };
    let refusal = node.node().call(call.clone()).unwrap().wait().unwrap();
    let SessionReply::Done(reply) = &refusal else {
        panic!("the session is open");
    };
    let decoded = typed::decode_reply::<appended::Order>(reply);
    assert!(matches!(decoded, Err(TypedError::Undecodable)));
    assert_eq!(node.node().metrics().commands_skipped, 1);
    drop(node);

    let node = alone(storage, only::<appended::Journal>()).unwrap();
    assert_eq!(node.node().call(call).unwrap().wait().unwrap(), refusal);
    assert_eq!(text(&node), "");
}

#[test]
fn a_catch_all_variant_does_not_take_the_variant_of_another_program() {
    #[derive(Serialize, Deserialize)]
    enum Written {
        Pay,
        Refund,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Edited {
        Pay,
        #[serde(other)]
        Unknown,
    }
    impl Command for Written {
        type Reply = ();
    }
    impl Command for Edited {
        type Reply = ();
    }
    let read = |command| typed::decode_command::<Edited>(&typed::encode(&command).unwrap()).ok();
    assert_eq!(read(Written::Pay), Some(Edited::Pay));
    assert_eq!(read(Written::Refund), None);
}

#[test]
fn no_input_overflows_the_stack_or_loops() {
    #[derive(Serialize, Deserialize)]
    enum Filter {
        All,
        Not(Box<Filter>),
        Ticks(Vec<()>),
    }
    impl Command for Filter {
        type Reply = ();
    }
    let nested = |levels: usize| [[0, 0, 0, 1].repeat(levels - 1), vec![0; 4]].concat();
    let ticks = |count: u64| codec::encode(&(2_u32, count));
    let check = typed::CommandCheck::of::<Filter>();
    for (bytes, is_accepted) in [
        (nested(128), true),
        (nested(129), false),
        (nested(200_000), false),
        (ticks(4096 + 12), true),
        (ticks(4096 + 13), false),
        (ticks(1 << 60), false),
    ] {
        let mut payload = biglock::Payload::Command(bytes.into());
        check.admit(&mut payload);
        let biglock::Payload::Command(entry) = payload else {
            panic!("it stays a command");
        };
        assert_eq!(typed::decode_command::<Filter>(&entry).is_ok(), is_accepted);
    }
    let deep = (0..128).fold(Filter::All, |inner, _| Filter::Not(inner.into()));
    assert!(matches!(
        typed::encode(&deep),
        Err(TypedError::Unencodable(_))
    ));
}

fn earlier_commands() -> [Vec<u8>; 3] {
    let plain = |order| codec::encode::<first::Order>(&order);
    [
        plain(first::Order::Pay(1)),
        b"no command".into(),
        plain(first::Order::Charge(2)),
    ]
}

#[test]
fn an_earlier_log_replays_as_before_and_is_protected_from_then_on() {
    let mut storage = SharedStorage::default();
    write_earlier_log(&mut storage, 1, &earlier_commands());
    let node = alone(storage.clone(), only::<first::Journal>()).unwrap();
    assert_eq!(text(&node), "Pay(1)@1, Charge(2)@1");
    assert_eq!(node.node().metrics().commands_skipped, 1);

    // The node has switched, and replaces the commands without a seal by a snapshot.
    for number in [3, 4] {
        let order = first::Order::Charge(number);
        node.propose(&order).unwrap().wait().unwrap();
    }
    let status = node.node().status();
    assert_eq!(
        status.details.versions.unwrap().state,
        StateVersion::LATEST.0
    );
    assert!(
        status.last_snapshot.index >= 4,
        "{:?}",
        status.last_snapshot
    );
    drop(node);
    assert_stops(storage, only::<inserted::Journal>(), "other variants");
}

/// A data directory of 0.3.16, whose notes say that its first command has run.
pub fn write_earlier_directory(path: &Path) {
    let mut storage = DiskStorage::create(path, 1).unwrap();
    write_earlier_log(&mut storage, 1, &earlier_commands());
    let identity = storage.identity(&Outside::claim("test")).unwrap().unwrap();
    let notes = codec::encode(&(identity.folder, vec![(2_u64, 2_u64, 0_u32)]));
    disk_parts::write_command_notes(path, &notes).unwrap();
}

#[test]
fn an_edit_that_arrives_with_this_release_is_stopped_by_the_earlier_notes() {
    let dir = tempfile::tempdir().unwrap();
    write_earlier_directory(dir.path());
    let storage = || DiskStorage::open(dir.path(), 1).unwrap();
    assert_stops(
        storage(),
        only::<widened::Journal>(),
        "has run that command before",
    );

    // The failed start has not raised the state version.
    let stored = storage().load(&Outside::claim("test")).unwrap();
    let is_switch =
        |entry: &biglock::Entry| matches!(entry.payload, biglock::Payload::StateVersion(_));
    assert!(!stored.log.iter().any(|(_, entry)| is_switch(entry)));
    let node = alone(storage(), only::<first::Journal>()).unwrap();
    assert_eq!(text(&node), "Pay(1)@1, Charge(2)@1");
}

/// Logs and snapshots contain these bytes, so they must never change.
#[test]
fn the_seal_of_every_kind_of_part_is_fixed() {
    #[derive(Serialize, Deserialize)]
    enum Variants {
        Unit,
        Newtype(u8),
        Tuple(u16, u32),
        Struct { wide: u128 },
    }
    #[derive(Serialize, Deserialize)]
    struct Parts {
        numbers: (u64, i8, i16, i32, i64, i128, f32, f64),
        others: (bool, char, String, (), biglock::Bytes),
        options: [Option<u8>; 2],
        variants: Vec<Variants>,
        map: std::collections::BTreeMap<u8, String>,
    }
    impl Command for Parts {
        type Reply = ();
    }
    let sealed = typed::encode(&Parts {
        numbers: Default::default(),
        others: (true, 'a', "b".into(), (), "cd".into()),
        options: [None, Some(1)],
        variants: vec![
            Variants::Unit,
            Variants::Newtype(1),
            Variants::Tuple(1, 2),
            Variants::Struct { wide: 3 },
        ],
        map: [(1, "e".into())].into(),
    });
    let seal = sealed.unwrap().last_chunk::<16>().copied().unwrap();
    assert_eq!(
        format!("{:032x}", u128::from_be_bytes(seal)),
        "9f15d93e2a35dcb600010001b1618000"
    );
}
