//! What a node logs by default.

use biglock_launcher::Signal;

use crate::cluster::Cluster;

#[test]
fn each_change_of_leader_and_members_is_logged_once_with_a_time_and_a_level() {
    let mut cluster = Cluster::start(3);
    cluster.run(&["transfer", "2"]).succeeded();
    cluster.run(&["transfer", "1"]).succeeded();
    cluster.run(&["members", "remove", "3"]).succeeded();
    let node = cluster.nodes.remove(0);
    node.signal(Signal::TERM);
    let log = node.ended().stderr;
    let mut messages = Vec::new();
    for line in log.lines() {
        let (time, rest) = line.split_once("Z ").expect("a time");
        let (level, message) = rest.trim_start().split_once(' ').expect("a level");
        assert!(
            time.starts_with("20") && ["INFO", "WARN"].contains(&level),
            "{line}"
        );
        messages.push(message);
    }
    let count = |start: &str| messages.iter().filter(|it| it.starts_with(start)).count();
    assert!(
        count("node 2 leads term") > 0 && count("node 1 leads term") > 0,
        "{log}"
    );
    assert!(messages.contains(&"the members are 1, 2"), "{log}");
    for change in messages
        .iter()
        .filter(|it| it.contains(" leads ") || it.contains("members are"))
    {
        assert_eq!(
            messages.iter().filter(|it| *it == change).count(),
            1,
            "{log}"
        );
    }
}
