//! `BIGLOCK_SERVERS` and `BIGLOCK_KEY_FILE`, and the status of all servers.

use std::fs;
use std::time::Duration;

use biglock::{Change, NodeId};
use biglock_udp::{Client, ClientConfig};
use serde_json::Value;

use crate::cluster::{Cluster, PATIENT};
use crate::process::{Ended, Program, biglock, run, until};

const TIMEOUT: &str = "--timeout-ms=30000";

fn run_with((servers, key_file): (&str, &str), args: &[&str]) -> Ended {
    let variables = [("BIGLOCK_SERVERS", servers), ("BIGLOCK_KEY_FILE", key_file)];
    Program::start(biglock(args).envs(variables)).ended()
}

/// Starts a cluster with keys, and also returns the path of its key file.
fn with_keys(count: usize) -> (Cluster, String) {
    let mut cluster = Cluster::reserve(count + 1);
    let flag = cluster.key_file("keys", &"k".repeat(32));
    let start = |id| cluster.node(id, count, &[PATIENT[0], PATIENT[1], &flag]);
    cluster.nodes = (1..=count).map(start).collect();
    (cluster, flag.replace("--key-file=", ""))
}

#[test]
fn client_commands_read_each_variable_unless_its_flag_is_given() {
    let (cluster, keys) = with_keys(1);
    let (servers, at) = (cluster.servers(1), &cluster.addresses[0]);
    for args in [
        &["put", "a", "1"][..],
        &["get", "a"],
        &["list"],
        &["members", "remove", "2"],
        &["snapshot"],
        &["status"],
        &["status", at],
        &["ready", at],
    ] {
        run_with((&servers, &keys), &[args, &[TIMEOUT]].concat()).succeeded();
    }
    for command in [&["get", "a", TIMEOUT][..], &["status", TIMEOUT]] {
        let with = |flag, value| [command, &[flag, value]].concat();
        run_with(("wrong", &keys), &with("--servers", &servers)).succeeded();
        run_with((&servers, "missing"), &with("--key-file", &keys)).succeeded();
        run_with(("wrong", &keys), command).failed_with(&["BIGLOCK_SERVERS: \"wrong\""]);
        run_with((&servers, "missing"), command).failed_with(&["the key file missing"]);
    }
    run_with(("", ""), &["get", "a"]).failed_with(&["--servers is missing", "BIGLOCK_SERVERS"]);
}

#[test]
fn a_configuration_file_and_the_commands_for_nodes_ignore_the_variables() {
    let (cluster, wrong) = (Cluster::reserve(1), ("wrong", "missing"));
    let path = |name| cluster.dir.path().join(name).display().to_string();
    let [file, data, backup, restored, recovered] = ["toml", "data", "b", "r1", "r2"].map(path);
    let (at, servers) = (&cluster.addresses[0], cluster.servers(1));
    let text = format!("id = 1\nlisten = '{at}'\npeers = ['{servers}']\ndata = '{data}'");
    fs::write(&file, text).expect("a file");
    run_with(wrong, &["init", "--single-node", "--config", &file]).succeeded();
    let mut node = biglock(&["node", "--events", "--config", &file]);
    let node = Program::start(node.env("BIGLOCK_KEY_FILE", wrong.1));
    node.line(&["started"]);
    for command in ["ready", "status"] {
        run_with(wrong, &[command, "--config", &file, TIMEOUT]).succeeded();
    }
    run_with((&servers, ""), &["backup", &backup, TIMEOUT]).succeeded();
    drop(node);
    run_with(wrong, &["restore", &backup, "--id=1", "--into", &restored]).succeeded();
    let recover = ["recover", "--id=1", "--data", &data, "--into", &recovered];
    run_with(wrong, &recover).failed_with(&["is the only member already"]);
}

#[test]
fn the_status_without_an_address_has_one_line_for_each_server() {
    let (cluster, keys) = with_keys(2);
    let status = |count, args: &[&str]| {
        run_with(
            (&cluster.servers(count), &keys),
            &[&["status", TIMEOUT], args].concat(),
        )
    };
    run_with((&cluster.servers(2), &keys), &["put", "a", "1", TIMEOUT]).succeeded();
    status(2, &[]).succeeded();

    // Nothing listens on the third address.
    let (text, json) = (status(3, &[]), status(3, &["--json"]));
    for ended in [&text, &json] {
        ended.exited_with(6, &[&cluster.addresses[2]]);
        assert_eq!(ended.stdout.lines().count(), 3, "{ended:?}");
    }
    for (id, (line, json)) in (1..).zip(text.stdout.lines().zip(json.stdout.lines())) {
        let (at, json) = (
            &cluster.addresses[id - 1],
            serde_json::from_str::<Value>(json).unwrap(),
        );
        assert!(
            line.trim().starts_with(at) && json["address"] == **at,
            "{line}"
        );
        if id == 3 {
            assert!(
                line.contains(json["error"].as_str().expect("an error")),
                "{line}"
            );
        } else {
            assert_eq!(json["status"]["id"], id);
            let key = json["keys"][0].as_str().expect("a fingerprint");
            assert!(
                line.contains(&format!("node {id}, ")) && line.contains(key),
                "{line}"
            );
        }
    }
    status(2, &["--metrics"]).misused(&["address or --config"]);
    run(&["status"]).misused(&["address or --config", "BIGLOCK_SERVERS"]);
    run_with((&cluster.servers(2), &keys), &["ready"]).misused(&["required"]);
}

#[test]
fn the_status_names_each_voter_and_learner_that_has_no_line() {
    let cluster = Cluster::start(2);
    let three = cluster.node(3, 2, &["--join"]);
    let mut config = ClientConfig::new(1, []);
    config.insecure = true;
    let addresses = cluster.addresses[..2].iter();
    config.addresses = addresses.map(|at| at.parse().expect("valid")).collect();
    (config.timeout, config.patience) = (Duration::from_secs(30), Duration::from_secs(60));
    let (id, address) = (NodeId(3), cluster.addresses[2].clone());
    let client = Client::connect(config).expect("a client");
    let added = client.change_members(Change::AddLearner { id, address });
    added.expect("a learner");

    let notes = |count| {
        let ended = run_with((&cluster.servers(count), ""), &["status", TIMEOUT]);
        ended.succeeded();
        assert_eq!(ended.stdout.lines().count(), count, "{ended:?}");
        [1, 2, 3].map(|id| ended.stderr.contains(&format!("node {id} is a member")))
    };
    assert_eq!(notes(1), [false, true, true]);
    assert_eq!(notes(2), [false, false, true]);
    assert_eq!(notes(3), [false; 3]);

    // A member that is down has a line, which says so.
    drop(three);
    let ended = run_with((&cluster.servers(3), ""), &["status", TIMEOUT]);
    ended.exited_with(6, &[&cluster.addresses[2]]);
    assert!(!ended.stderr.contains("is a member"), "{ended:?}");
}

#[test]
fn a_timeout_names_the_variable_only_if_that_has_supplied_the_keys() {
    let cluster = Cluster::start(1);
    let flag = cluster.key_file("keys", &"k".repeat(32));
    let (keys, at) = (flag.replace("--key-file=", ""), &cluster.addresses[0]);
    for command in [
        &["get", "a"][..],
        &["put", "a", "1"],
        &["status"],
        &["status", at],
        &["ready", at],
    ] {
        for flags in [&[][..], &[flag.as_str()]] {
            let args = [command, flags, &["--timeout-ms=200"]].concat();
            // On a busy machine, the time can run out before the request is sent.
            until(|| {
                let ended = run_with((at, &keys), &args);
                ended.exited_with(6, &[]);
                ended.stderr.contains("BIGLOCK_KEY_FILE") == flags.is_empty()
            });
        }
    }
}
