//! What a cluster that `restore` or `recover` has begun means for the clients of the former one.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::NodeId;
use biglock_udp::{ClientConfig, ClientError, KvClient};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::process::run;

/// Clients that have opened their sessions, and made this many writes each.
fn clients(cluster: &Cluster, writes: usize) -> Vec<KvClient> {
    let connect = |_| {
        let addresses = cluster.addresses.iter().take(3);
        let addresses = addresses.map(|address| address.parse::<SocketAddr>().expect("an address"));
        let mut config = ClientConfig::new(1, (1..).map(NodeId).zip(addresses));
        (config.timeout, config.patience) = (Duration::from_secs(60), Duration::from_secs(3600));
        let mut client = KvClient::connect(config).expect("a client");
        (0..writes).for_each(|_| client.put("earlier", "x").expect("a write"));
        client
    };
    (0..8).map(connect).collect()
}

/// Starts the new cluster, and checks that it shares no session and no term with the former one.
fn check_new_cluster(mut cluster: Cluster, mut former: Vec<KvClient>) {
    cluster.nodes.push(cluster.node(1, 1, &[]));
    // Their sessions begin at every third index, and the former ones at every second.
    let mut fresh = clients(&cluster, 2);
    for client in &mut former {
        let result = client.put("former", "x");
        assert!(
            matches!(result, Err(ClientError::SessionExpired)),
            "{result:?}"
        );
    }
    for (number, client) in former.iter_mut().chain(&mut fresh).enumerate() {
        let key = number.to_string();
        client.put(&key, "x").expect("a write");
        assert!(client.get(&key).expect("a read").is_some());
    }
    let status = run(&[
        "status",
        &cluster.addresses[0],
        "--json",
        "--timeout-ms=30000",
    ]);
    let status: Value = serde_json::from_str(&status.stdout).expect("JSON");
    assert!(status["status"]["term"].as_u64() > Some(5000), "{status}");

    // The sessions continue on a node that joins.
    let id = cluster.addresses.len();
    let _joined = cluster.node(id, 1, &["--join"]);
    let node = format!("{id}={}", cluster.addresses[id - 1]);
    cluster.run(&["members", "add", &node]).succeeded();
    cluster.run(&["transfer", &id.to_string()]).succeeded();
    for client in &mut fresh {
        client.put("later", "x").expect("a write");
    }
}

#[test]
fn a_restored_cluster_is_another_cluster() {
    let mut cluster = Cluster::start(1);
    let path = |name: &str| cluster.folder.path().join(name).display().to_string();
    let (file, folder) = (path("backup"), path("1"));
    let mut former = clients(&cluster, 1);
    cluster.run(&["backup", &file]).succeeded();
    former.extend(clients(&cluster, 1));
    cluster.nodes.clear();
    fs::remove_dir_all(&folder).expect("a folder");

    let restore = |term| {
        run(&[
            "restore",
            &file,
            "--id=1",
            "--into",
            &folder,
            "--above-term",
            term,
        ])
    };
    restore("18446744073709551615").misused(&["nodes accept no term above"]);
    restore("5000").succeeded();
    check_new_cluster(cluster, former);
}

#[test]
fn a_recovered_cluster_is_another_cluster() {
    let mut cluster = Cluster::start(3);
    let path = |name: &str| cluster.folder.path().join(name).display().to_string();
    let (old, folder) = (path("old"), path("1"));
    let mut former = clients(&cluster, 1);
    // This read shows that the survivor has these sessions. It misses the later ones.
    let one = format!("--servers={}", cluster.servers(1));
    run(&["get", "earlier", &one, "--timeout-ms=30000"]).succeeded();
    drop(cluster.nodes.remove(0));
    former.extend(clients(&cluster, 1));
    cluster.nodes.clear();
    fs::rename(&folder, &old).expect("a folder");
    fs::remove_dir_all(cluster.folder.path().join("2")).expect("a folder");

    let into = format!("--into={folder}");
    run(&[
        "recover",
        "--id=1",
        "--data",
        &old,
        &into,
        "--above-term=5000",
    ])
    .succeeded();
    check_new_cluster(cluster, former);
}
