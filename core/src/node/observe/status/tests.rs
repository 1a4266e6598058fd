use super::*;
use crate::codec;

/// A status with every field set, as `biglock status` of release fea88e8 prints it.
const JSON: &str = concat!(
    r#"{"id":1,"members":[1,2,3],"learners":[4],"members_committed":true,"term":7,"#,
    r#""role":"Candidate","leader":5,"no_leader":{"VotesMissing":{"needed":2,"granted":[1],"#,
    r#""refused":{"2":"LogBehind"},"silent":[3]}},"voted_for":1,"durable":true,"#,
    r#""last":{"term":6,"index":15},"commit":14,"applied":13,"#,
    r#""snapshot":{"term":5,"index":12},"durable_log":11,"transferring_to":3}"#,
);

/// The same status in a message of that release, in hexadecimal.
const BYTES: &str = concat!(
    "00000000000000010000000000000003000000000000000100000000000000020000000000000003",
    "00000000000000010000000000000004010000000000000007000000020100000000000000050100",
    "00000600000000000000020000000000000001000000000000000100000000000000010000000000",
    "00000200000002000000000000000100000000000000030100000000000000010100000000000000",
    "06000000000000000f000000000000000e000000000000000d000000000000000500000000000000",
    "0c000000000000000b010000000000000003",
);

#[test]
fn the_serialised_form_is_that_of_the_first_release() {
    let status: Status = serde_json::from_str(JSON).unwrap();
    assert_eq!(serde_json::to_string(&status).unwrap(), JSON);

    let bytes = codec::encode(&status);
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, BYTES);
    assert_eq!(codec::decode::<Status>(&bytes).unwrap(), status);
}

#[test]
#[allow(deprecated, reason = "the former names are what is tested")]
fn the_former_names_have_the_same_values() {
    let status: Status = serde_json::from_str(JSON).unwrap();
    assert_eq!((status.last_log.index, status.last), (15, status.last_log));
    assert_eq!((status.commit_index, status.commit), (14, 14));
    assert_eq!((status.applied_index, status.applied), (13, 13));
    let snapshot = status.last_snapshot;
    assert_eq!((snapshot.index, status.snapshot), (12, snapshot));
    assert_eq!((status.durable_index, status.durable_log), (11, 11));
}

#[test]
#[allow(deprecated, reason = "the former names are what is tested")]
fn an_assignment_to_either_name_is_serialised_and_compared() {
    let read = || serde_json::from_str::<Status>(JSON).unwrap();
    let written = |status: &Status| serde_json::to_string(status).unwrap();
    let (mut former, mut new) = (read(), read());
    former.commit = 9;
    new.commit_index = 9;
    let expected = JSON.replace(r#""commit":14"#, r#""commit":9"#);
    assert_eq!(written(&former), expected);
    assert_eq!(written(&new), expected);
    assert_eq!(former, new);
    assert_ne!(former, read());
    former.commit_index = 10;
    assert!(written(&former).contains(r#""commit":10"#));

    let (mut former, mut new) = (read(), read());
    let position = new.last_log;
    (former.last, former.snapshot) = (new.last_snapshot, position);
    (new.last_log, new.last_snapshot) = (new.last_snapshot, position);
    (former.applied, former.durable_log) = (1, 2);
    (new.applied_index, new.durable_index) = (1, 2);
    assert_eq!(written(&former), written(&new));
    assert_ne!(written(&former), JSON);
}

#[test]
fn a_mismatch_has_a_remedy_that_works() {
    for (why, remedy) in [
        (
            Mismatch::ThisFolder,
            "Start this node with the data directory that it had",
        ),
        // After a copy was used, the folder that it had is refused, too.
        (
            Mismatch::ThisLost,
            "If the others serve your data, remove the node from the cluster, and add a node",
        ),
        (
            Mismatch::NoMember,
            "Compare the members of all nodes, and follow \"Member lists that differ\"",
        ),
        (Mismatch::OtherCluster, "Check the addresses of the nodes"),
        (Mismatch::OtherFolder, "Start those nodes with the data"),
        (Mismatch::OtherLost, "Start those nodes with the data"),
    ] {
        let text = NoLeader::Mismatched(BTreeMap::from([(NodeId(1), why)])).to_string();
        for words in [remedy, "Keep every data directory", "biglock recover"] {
            assert!(text.contains(words), "{text}");
        }
        assert!(!text.contains("empty"), "{text}");
        let is_peer_at_fault = matches!(why, Mismatch::OtherFolder | Mismatch::OtherLost);
        let offers_new_node = !is_peer_at_fault && why != Mismatch::NoMember;
        assert_eq!(text.contains("a new ID"), offers_new_node, "{text}");
    }
}
