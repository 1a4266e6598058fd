//! The formats 1 to 3 of the records.

use biglock_doubles::data_dir::{entry, load, open, refusal, snapshot, state};
use biglock_raft::{Batch, Members, NodeId, Stored};

use super::{FILE, dir, edit, get_state, old, put_state, refused};
use crate::redb_import::tables::{LOG, SNAPSHOT};

#[test]
fn an_unknown_format_is_refused_and_not_changed() {
    let dir = dir();
    drop(old(dir.path(), 1));
    for (value, expected) in [
        (&[4; 26][..], "format 4"),
        (&[9; 40][..], "format 9"),
        (&[][..], "format 0"),
        (&[1; 25][..], "damaged"),
        (&[1; 27][..], "damaged"),
        (&[2; 9][..], "damaged"),
        (&[3; 9][..], "damaged"),
    ] {
        put_state(dir.path(), value);
        refused(dir.path(), &[expected]);
    }
}

/// The first version of Biglock wrote only a term and a vote, and no log.
#[test]
fn the_first_two_formats_are_read() {
    let numbers = |numbers: [u64; 2]| numbers.map(u64::to_be_bytes).concat();
    let voted = [&[1][..], &numbers([1, 0x0203]), &[1], &4_u64.to_be_bytes()].concat();
    let not_voted = [&[1][..], &numbers([1, 6]), &[0; 9]].concat();
    for (record, expected) in [(voted, state(0x0203, Some(4))), (not_voted, state(6, None))] {
        let dir = dir();
        put_state(dir.path(), &record);
        assert!(refusal(dir.path(), 2).contains("belongs to node 1"));
        assert_eq!(get_state(dir.path()), record);
        let mut storage = open(dir.path(), 1);
        assert_eq!(load(&mut storage), Stored::new(expected));
        assert!(!storage.is_new(), "it has a term");
        assert!(!dir.path().join(FILE).exists());
        drop(storage);
        assert_eq!(load(&mut open(dir.path(), 1)), Stored::new(expected));
    }

    // The second format equals the third, without the initial members.
    let dir = dir();
    let batch = Batch::new(state(0x0204, None)).with_log(1, vec![entry(1, "one")]);
    old(dir.path(), 1).write(&batch).unwrap();
    let record = get_state(dir.path());
    assert_eq!(record[0], 3);
    let record = [&[2][..], &record[1..record.len() - 1]].concat();
    put_state(dir.path(), &record);
    let mut expected = Stored::default();
    expected.apply(batch);
    assert_eq!(load(&mut open(dir.path(), 1)), expected);
}

/// The tests write the same bytes as release 0.1.0.
#[test]
fn the_format_of_the_records_does_not_change() {
    let dir = dir();
    let mut storage = old(dir.path(), 1);
    let batch = Batch::new(state(0x0203, Some(4)))
        .with_founders(Members::voting([NodeId(7)]))
        .with_snapshot(snapshot(1, 2, "state"))
        .with_log(3, vec![entry(5, "go")]);
    storage.write(&batch).unwrap();
    drop(storage);
    let number = u64::to_be_bytes;
    let bytes = |text: &str| [&number(text.len() as u64)[..], text.as_bytes()].concat();

    // Version, node, term and vote; the number of writes; the end of the snapshot; the last entry;
    // and the initial members: one voter without an address.
    let state = [
        &[3][..],
        &number(1),
        &number(0x0203),
        &[1],
        &number(4),
        &number(1),
        &number(1),
        &number(2),
        &number(3),
        &[1],
        &number(1),
        &number(7),
        &[1],
        &number(0),
    ]
    .concat();
    assert_eq!(get_state(dir.path()), state);

    // The last entry, its time, the members and the length; then the data.
    let member = |id, voter, address| [&number(id)[..], &[voter], &bytes(address)].concat();
    let head = [
        &number(1)[..],
        &number(2),
        &number(99),
        &number(3),
        &member(1, 1, ""),
        &member(2, 1, ""),
        &member(3, 0, "127.0.0.1:7000"),
        &number(5),
    ]
    .concat();
    edit(dir.path(), SNAPSHOT, |table| {
        use redb::ReadableTable;
        assert_eq!(table.get(0).unwrap().unwrap().value(), head);
        assert_eq!(table.get(1).unwrap().unwrap().value(), b"state");
        assert!(table.get(2).unwrap().is_none());
    });

    // Term, time, the variant for a command, and the command.
    let entry = [&number(5)[..], &number(105), &[0, 0, 0, 1], &bytes("go")].concat();
    edit(dir.path(), LOG, |table| {
        use redb::ReadableTable;
        assert_eq!(table.get(3).unwrap().unwrap().value(), entry);
    });
}
