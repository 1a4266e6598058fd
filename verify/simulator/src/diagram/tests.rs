use std::time::Duration;

use biglock::{Position, RoleKind};

use super::*;

fn at(millis: u64) -> Time {
    Time::ZERO + Duration::from_millis(millis)
}

fn recording(servers: u64) -> Recording {
    let mut recording = Recording::default();
    for id in 1..=servers {
        recording.servers.entry(NodeId(id)).or_default();
    }
    recording
}

fn did(recording: &mut Recording, millis: u64, id: u64, event: Event) {
    recording.add(at(millis), NodeId(id), What::Did(event));
}

#[test]
fn each_server_has_a_column_and_actions_cross_all() {
    let mut recording = recording(3);
    did(&mut recording, 1200, 1, Event::Election);
    let request = What::Received(NodeId(1), Term(1), Received::VoteRequest);
    recording.add(at(1203), NodeId(2), request);
    did(&mut recording, 1203, 2, Event::Votes(NodeId(1)));
    recording.act(at(12_300), "leader 1 disconnected".into());
    recording.servers.entry(NodeId(1)).or_default().state = Some(State {
        role: RoleKind::Leader,
        term: Term(1),
        last: Position {
            term: Term(1),
            index: 1,
        },
        commit: 0,
    });
    let expected = "\
time (s)   server 1               server 2               server 3
-------------------------------------------------------------------------------
    1.200  CANDIDATE, votes for
             itself
    1.203                         < vote request from 1,
                                    term 1
                                  votes for 1
   12.300  === leader 1 disconnected ==========================================
           === at the end =====================================================
           leader, term 1, log to down                   down
             1, committed to 0

FAILED: no leader
";
    let diagram = draw(&recording, "no leader");
    assert!(diagram == expected, "{diagram}");
}

#[test]
fn many_servers_share_a_column() {
    let mut recording = recording(7);
    did(&mut recording, 5, 6, Event::Leads);
    let diagram = draw(&recording, "");
    assert!(
        diagram.contains("    0.005  server 6: LEADER\n"),
        "{diagram}"
    );
    assert!(diagram.contains("server 7: down\n"), "{diagram}");
}

/// The diagram shows a server's last events even if that server has been silent for a long time.
#[test]
fn old_events_are_omitted_except_the_last_of_each_server() {
    let mut recording = recording(5);
    for id in [1, 1, 1, 2, 3, 4, 5] {
        for term in 1..=14 {
            did(&mut recording, id, id, Event::Follows(NodeId(term)));
        }
    }
    let diagram = draw(&recording, "");
    let first = |end: &str| {
        let lines = diagram.lines().filter(|line| line.starts_with("    0.001"));
        lines.filter(|line| line.contains(end)).count()
    };
    assert_eq!(
        (first("follows 13"), first("follows 12")),
        (1, 0),
        "{diagram}"
    );
}

#[test]
fn routine_events_of_the_same_kind_are_merged() {
    let mut recording = recording(2);
    let heartbeat = || What::Received(NodeId(1), Term(1), Received::Heartbeat);
    for index in 1..100 {
        recording.add(at(index), NodeId(2), heartbeat());
        did(&mut recording, index, 2, Event::Appends(index, index));
        did(&mut recording, index, 2, Event::Commits(index));
    }
    recording.act(at(100), "server 1 crashes".into());
    recording.add(at(101), NodeId(2), heartbeat());
    let diagram = draw(&recording, "");
    for (part, many) in [
        ("heartbeat", 2),
        ("appends entries 1-99", 1),
        ("commits up to 99", 1),
    ] {
        assert_eq!(diagram.matches(part).count(), many, "{part}: {diagram}");
    }
}
