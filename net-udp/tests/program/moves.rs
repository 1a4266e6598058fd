//! `members move` in a cluster of three, and commands that run twice at once.

use std::fs;

use biglock_launcher::{Signal, address_list};

use crate::cluster::{Cluster, PATIENT, node_command};
use crate::process::{Program, biglock, run, status, until};

#[test]
fn a_move_that_would_leave_no_majority_needs_force() {
    let mut cluster = Cluster::start(3);
    cluster.expect(&["put", "a", "1"], "");
    let (servers, new) = (cluster.servers(3), format!("3={}", cluster.addresses[3]));
    drop(cluster.nodes.remove(1));
    let args = ["members", "move", &new, "--servers", &servers];
    run(&args).failed_with(&["has not heard from node 2", "--force", "did not run"]);
    run(&[&args[..], &["--force"]].concat()).succeeded();
}

#[test]
fn the_old_machine_of_a_moved_node_does_not_get_it_banned() {
    let mut cluster = Cluster::start(3);
    cluster.run(&["transfer", "1"]).succeeded();
    let (new, copy) = (cluster.addresses[3].clone(), cluster.data(4));
    cluster
        .run(&["members", "move", &format!("3={new}")])
        .succeeded();
    let old = cluster.nodes.remove(2);
    old.signal(Signal::TERM);
    old.ended().succeeded();
    fs::create_dir(&copy).unwrap();
    for file in fs::read_dir(cluster.data(3)).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), copy.join(file.file_name())).unwrap();
    }
    let peers = address_list([
        (1, &cluster.addresses[0]),
        (2, &cluster.addresses[1]),
        (3, &new),
    ]);
    let _moved = Program::start_node(node_command(3, &new, &peers, &copy).args(PATIENT));
    let ready = ["ready", &new, "--timeout-ms=30000"];
    cluster.expect(&["put", "a", "1"], "");
    run(&ready).succeeded();

    let old = cluster.node(3, 3, &PATIENT);
    // Node 2 may never have heard from the new address.
    for leader in ["2", "1"] {
        until(|| {
            status(&[&cluster.addresses[2]])
                .stdout
                .contains("would elect")
        });
        cluster.run(&["transfer", leader]).succeeded();
        cluster.expect(&["append", "a", "1"], "");
        run(&ready).succeeded();
    }
    drop((old, cluster.nodes.remove(1)));
    cluster.expect(&["append", "a", "1"], "");
}

#[test]
fn two_runs_of_one_addition_both_succeed() {
    let cluster = Cluster::start(3);
    let (servers, new) = (cluster.servers(3), format!("4={}", cluster.addresses[3]));
    let args = [
        "members",
        "add",
        &new,
        "--servers",
        &servers,
        "--timeout-ms=30000",
    ];
    let runs = [(); 2].map(|()| Program::start(&mut biglock(&args)));
    let _node = cluster.node(4, 3, &["--join"]);
    runs.into_iter().for_each(|run| run.ended().succeeded());
}

#[test]
fn an_addition_names_the_address_that_a_node_with_wrong_peers_needs() {
    let cluster = Cluster::start(1);
    let wrong = crate::cluster::Silent::nodes(&[1]);
    let _node = Program::start_node(cluster.command(2, &wrong.peers).arg("--join"));
    let (servers, new) = (cluster.servers(1), format!("2={}", cluster.addresses[1]));
    let args = [
        "members",
        "add",
        &new,
        "--servers",
        &servers,
        "--timeout-ms=1000",
    ];
    let remedy = format!("has the address {} for node 1", cluster.addresses[0]);
    crate::process::run_until(&args, "replies do not reach").exited_with(6, &[&remedy]);
}
