//! Members that move, that were removed while they were down, and changes by force.

use std::sync::mpsc;
use std::time::Duration;

use biglock_doubles::udp::FakeServer;
use biglock_launcher::Signal;

use crate::cluster::{Cluster, PATIENT, node_command};
use crate::identity::registered;
use crate::process::{Program, run, run_until, until};

fn kill(node: Program) {
    node.signal(Signal::KILL);
    node.ended();
}

fn servers(addresses: &[(usize, &str)]) -> String {
    let all: Vec<String> = addresses
        .iter()
        .map(|(id, at)| format!("{id}={at}"))
        .collect();
    format!("--servers={}", all.join(","))
}

/// All nodes keep their first `--peers`.
#[test]
fn an_initial_member_moves_to_another_address() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    let new = cluster.addresses[3].clone();
    let moved = cluster.run(&["members", "move", &format!("3={new}")]);
    moved.succeeded();
    assert!(moved.stdout.contains(&new), "{moved:?}");
    assert!(moved.stderr.contains("does not listen on"), "{moved:?}");
    cluster.expect(&["put", "a", "2"], "");

    kill(cluster.nodes.remove(2));
    let mut three = node_command(3, &new, &cluster.servers(3), &cluster.data(3));
    let _three = Program::start_node(&mut three);
    let at = |id: usize| (id, cluster.addresses[id - 1].as_str());
    let [one, two] = [at(1), at(2)];
    // Each of the others needs the moved node for a majority, the first one also after a restart.
    kill(cluster.nodes.remove(0));
    let put = |value, known: &[(usize, &str)]| {
        run(&["put", "a", value, &servers(known), "--timeout-ms=30000"]).succeeded();
    };
    put("3", &[two, (3, &new)]);
    let again = cluster.node(1, 3, &[]);
    kill(cluster.nodes.remove(0));
    put("4", &[one, (3, &new)]);
    // A client that has the former address finds the node with the help of the others.
    kill(again);
    let _two = cluster.node(2, 3, &[]);
    put("5", &[two, at(3)]);
    let known = servers(&[two]);
    let wrong = run(&["members", "move", &format!("1={new}"), &known]);
    wrong.failed_with(&[
        "cannot move node 1",
        "node 3 has the address",
        "first move node 3 to an unused address",
    ]);
    let unknown = run(&["members", "move", "9=127.0.0.1:9", &known]);
    unknown.failed_with(&["cannot move node 9", "it is not a member"]);
}

#[test]
fn a_node_that_was_removed_while_it_was_down_is_notified() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    // Otherwise node 3 may not know its cluster yet, and then reports that it is no member.
    registered(&cluster, 3);
    kill(cluster.nodes.remove(2));
    cluster.run(&["members", "remove", "3"]).succeeded();
    let three = cluster.node(3, 3, &[]);
    let at = cluster.addresses[2].clone();
    until(|| {
        let status = run(&["status", &at]);
        status
            .stdout
            .contains("this node was removed from the cluster")
    });
    let known = servers(&[(3, &at)]);
    let get = run_until(&["get", "a", &known, "--timeout-ms=1000"], "was removed");
    get.exited_with(5, &["node 3 was removed from the cluster"]);
    let put = run_until(
        &["put", "a", "2", &known, "--timeout-ms=1000"],
        "was removed",
    );
    put.exited_with(5, &["node 3 was removed from the cluster"]);
    // A client that also knows a member uses that one.
    let both = servers(&[(3, &at), (1, &cluster.addresses[0])]);
    run(&["put", "a", "2", &both, "--timeout-ms=30000"]).succeeded();
    three.error_line(&["this node was removed from the cluster"]);
}

#[test]
fn a_node_that_missed_a_change_starts_with_the_current_list() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    // So node 3 has entries.
    cluster.expect(&["transfer", "3"], "node 3 leads\n");
    let three = cluster.nodes.remove(2);
    three.signal(Signal::TERM);
    three.ended();
    let _four = cluster.node(4, 3, &["--join"]);
    let four = format!("4={}", cluster.addresses[3]);
    cluster.run(&["members", "add", &four]).succeeded();
    cluster.expect(&["put", "a", "2"], "");
    let three = cluster.node(3, 4, &[]);
    three.error_line(&["names the members 1, 2, 3, 4, but the stored members, 1, 2, 3, take"]);
    let only = servers(&[(3, &cluster.addresses[2])]);
    assert_eq!(
        run(&["get", "a", &only, "--timeout-ms=30000"]).stdout,
        "2\n"
    );
}

/// The cluster continues when the missing node is started.
#[test]
fn a_needed_voter_is_removed_by_force() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    kill(cluster.nodes.remove(2));
    // On a busy machine, the refusal may differ: a running node may reply late too, or a new leader
    // may not have waited long enough for node 3.
    let known = format!("--servers={}", cluster.servers(2));
    let refused =
        |args: &[&str], why| run_until(&[args, &[&known, "--timeout-ms=30000"]].concat(), why);
    refused(&["members", "remove", "2"], "but node 3 did not").failed_with(&["(--force)"]);
    refused(&["transfer", "3"], "node 3 does not reply").failed_with(&["(--force)"]);
    let too_late = "node 3 did not become the leader in time";
    refused(&["transfer", "3", "--force"], too_late).failed_with(&[]);
    cluster.expect(&["put", "a", "2"], "");

    let remove = [
        "members",
        "remove",
        "2",
        "--force",
        &known,
        "--timeout-ms=1000",
    ];
    // The time can run out before the change is sent.
    let uncommitted = run_until(&remove, "may have run");
    // The leader loses its majority, and steps down either before the timeout or after it.
    let has_stepped_down = uncommitted.status.code() == Some(5);
    let code = if has_stepped_down { 5 } else { 6 };
    uncommitted.exited_with(code, &["no answer within 1s"]);
    let three = cluster.node(3, 3, &PATIENT);
    cluster.nodes.push(three);
    cluster.expect(&["put", "a", "3"], "");
}

#[test]
fn a_move_recognises_a_distant_node() {
    let cluster = Cluster::start(1);
    let node = cluster.addresses[0].parse().expect("an address");
    // It passes on one request, and delays the answer.
    let (mut is_first, (answers, answered)) = (true, mpsc::channel());
    let relay = FakeServer::relay(None, node, move |datagram| {
        if datagram.is_reply {
            #[allow(
                clippy::disallowed_methods,
                reason = "the delay is under test, in a process with a real clock"
            )]
            std::thread::sleep(Duration::from_millis(700));
            let _ = answers.send(());
            datagram.forward();
        } else if std::mem::take(&mut is_first) {
            datagram.forward();
        }
    });
    let moved = format!("1={}", relay.address);
    let servers = format!("--servers={}", cluster.servers(1));
    let ended = run(&["members", "move", &moved, &servers, "--timeout-ms=300000"]);
    ended.succeeded();
    assert_eq!(ended.stderr, "");
    answered.try_recv().expect("an answer");
}
