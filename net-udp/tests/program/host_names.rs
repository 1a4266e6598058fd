//! Host names in place of IP addresses.

use biglock_doubles::udp::FakeServer;

use crate::cluster::{Cluster, PATIENT};
use crate::process::{Program, run, status, until};

/// The address with the name of its host.
fn named(address: &str) -> String {
    address.replace("127.0.0.1", "localhost")
}

#[test]
fn nodes_and_clients_accept_host_names() {
    let reserved = Cluster::reserve(4);
    let (addresses, list) = (&reserved.addresses, named(&reserved.servers(3)));
    let start = |id, args: &[&str]| Program::start_node(reserved.command(id, &list).args(args));
    let _nodes = [1, 2, 3].map(|id| start(id, &[]));
    let servers = format!("--servers={list}");
    let ask = |args: &[&str]| {
        let ended = run(&[args, &[&servers, "--timeout-ms=30000"]].concat());
        ended.succeeded();
        ended.stdout
    };
    ask(&["put", "a", "1"]);
    assert_eq!(ask(&["get", "a"]), "1\n");
    status(&[&named(&addresses[0])]).succeeded();

    let _joined = start(4, &["--join"]);
    let four = format!("4={}", named(&addresses[3]));
    for _ in 0..2 {
        // The list has the current IP address.
        let members = ask(&["members", "add", &four]);
        let last = members.lines().last().unwrap_or_default();
        assert!(
            last.contains(&addresses[3]) && last.contains("voter"),
            "{members}"
        );
    }
    // Only the log names this node to the others.
    assert_eq!(ask(&["transfer", "4"]), "node 4 leads\n");
    ask(&["put", "a", "2"]);
}

#[test]
fn a_node_behind_a_nat_lists_itself_by_its_outer_address() {
    for spelling in [str::to_owned, named] {
        let cluster = Cluster::reserve(2);
        let inner = cluster.addresses[0].parse().expect("an address");
        let nat = FakeServer::relay(None, inner, |datagram| datagram.forward());
        let outer = nat.address.to_string();
        let peers = format!("1={},2={}", spelling(&outer), cluster.addresses[1]);
        let start = |id| Program::start_node(cluster.command(id, &peers).args(PATIENT));
        let _nodes = [1, 2].map(start);
        // The node itself answers a client that knows only its address.
        let members = ["members", "--json", "--servers", &cluster.addresses[0]];
        until(|| {
            let listed = serde_json::from_str::<serde_json::Value>(&run(&members).stdout);
            listed.is_ok_and(|listed| listed["members"][0]["address"] == outer)
        });
    }
}

#[test]
fn one_address_in_any_spelling_serves_every_command() {
    let cluster = Cluster::start(3);
    cluster.expect(&["transfer", "1"], "node 1 leads\n");
    let (_, port) = cluster.addresses[1].split_once(':').expect("a port");
    for entry in [
        format!("1=127.0.0.1:{port}"),
        format!(" LocalHost:{port} "),
        format!("[::ffff:127.0.0.1]:{port}"),
    ] {
        let ask = |args: &[&str]| {
            let ended = run(&[args, &["--servers", &entry, "--timeout-ms=30000"]].concat());
            ended.succeeded();
            ended.stdout
        };
        ask(&["put", "a", &entry]);
        assert_eq!(ask(&["get", "a"]), format!("{entry}\n"));
        assert!(ask(&["snapshot", "1"]).starts_with("node 1: "));
        if !entry.contains('=') {
            assert!(ask(&["snapshot"]).starts_with("node 2: "));
            run(&["status", &entry, "--timeout-ms=30000"]).succeeded();
        }
    }
}
