//! The messages that `tests/wire` cannot build, because they are private. `tests.txt` has the bytes
//! that the code of release 0.5.0 gives them.

use biglock::NodeId;
use biglock::codec::encode;

use super::kv_questions::{Question, encode_marked};
use super::*;
use crate::Keys;

#[test]
fn every_private_message_keeps_its_bytes() {
    let mut lines = String::new();
    let mut record = |what: &str, bytes: &[u8]| {
        let hex = String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
        lines += &format!("{what}: {hex}\n");
    };
    let buffer = &mut [0xff; STATUS_DATAGRAM];
    use StatusQuery::{Details, Lookups, ProbePort, Report};
    for query in [Details, ProbePort, Report, Lookups] {
        assert_eq!(StatusQuery::of(query.encode(buffer, 7)), query);
        let (padding, end) = buffer[HEADER..].split_last_chunk::<2>().unwrap();
        assert!(padding.iter().all(|byte| *byte == 0));
        record(&format!("{query:?}"), &[&buffer[..HEADER], end].concat());
    }
    assert_eq!(StatusQuery::of(encode_status_request(buffer, 7)), Report);
    record(
        "optional details",
        &encode_disk_request(buffer, 7)[..HEADER + 4],
    );
    let reply = encode_port(buffer, 7, NodeId(3), Some(0x1234)).unwrap();
    assert_eq!(decode_port(reply, 7), Ok(Some(0x1234)));
    record("probe port", reply);
    let keys = Keys::new(["0123456789abcdef".repeat(2)]).unwrap();
    let (keys, unresolved) = (keys.fingerprints(), vec!["a:1".into()]);
    assert_eq!(keys[0].to_string(), "497ff45a");
    let status = LookupStatus { keys, unresolved };
    let reply = encode_lookups(buffer, 7, NodeId(3), &status).unwrap();
    assert_eq!(decode_lookups(reply, 7), Ok(status));
    record("lookup status", reply);

    let query = leader_query::request(5, 6);
    let mut datagram = Vec::from(encode_client_request(buffer, 7, &query).unwrap());
    accept_long_reply(&mut datagram);
    record("leader query", &datagram);
    record("no disk space", &encode(&CallOutcome::LACKS_SPACE));
    record(
        "reader panic",
        &encode(&Outcome::reader_panicked("a".into())),
    );
    let (total, bytes) = (9, "a".into());
    record(
        "backup chunk",
        &encode(&BackupReply::Chunk { total, bytes }),
    );
    record("backup end", &encode(&BackupReply::Ended("a".into())));

    let (prefix, after, limit, key) = ("a".into(), Some("b".into()), 3, || "k".into());
    for question in [
        Question::Keys {
            prefix,
            after,
            limit,
        },
        Question::Digest { key: key() },
        Question::Part {
            key: key(),
            offset: 4,
        },
    ] {
        record(&format!("{question:?}"), &encode_marked(&question));
    }

    let expected = include_str!("tests.txt");
    assert!(lines.lines().eq(expected.lines()), "now sent:\n{lines}");
}
