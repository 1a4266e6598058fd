//! What a cluster that `restore` or `recover` has begun means for the clients of the former one.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::NodeId;
use biglock_udp::{ClientConfig, ClientError, KvClient, LastResponse};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::identity::registered;
use crate::process::run;

/// The timeout of a client whose calls will fail.
const SHORT: Duration = Duration::from_millis(700);

/// Clients that have opened their sessions, and know the cluster's identity.
fn clients(cluster: &Cluster, timeout: Duration) -> Vec<KvClient> {
    let connect = |_| {
        let addresses = cluster.addresses.iter().take(3);
        let addresses = addresses.map(|address| address.parse::<SocketAddr>().expect("an address"));
        let mut config = ClientConfig::new(1, (1..).map(NodeId).zip(addresses));
        config.insecure = true;
        (config.timeout, config.patience) = (timeout, Duration::from_secs(3600));
        let client = KvClient::connect(config).expect("a client");
        let mut written = (0..30).filter(|_| client.put("earlier", "x").is_ok());
        written.nth(1).expect("two writes");
        client
    };
    (0..2).map(connect).collect()
}

/// Starts the new cluster, and checks that it shares no client and no term with the former one.
fn check_new_cluster(mut cluster: Cluster, mut former: Vec<KvClient>) {
    cluster.nodes.push(cluster.node(1, 1, &[]));
    let mut fresh = clients(&cluster, Duration::from_secs(60));
    for client in &mut former {
        let names_cause = |_| match client.put("former", "x") {
            Err(ClientError::TimedOut { heard, .. }) => {
                matches!(heard, LastResponse::OtherCluster(_))
            }
            result => panic!("{result:?}"),
        };
        assert!((0..30).any(names_cause));
    }
    assert_eq!(fresh[0].get("former").expect("a read"), None);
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
    let path = |name: &str| cluster.dir.path().join(name).display().to_string();
    let (file, dir) = (path("backup"), path("1"));
    let mut former = clients(&cluster, SHORT);
    cluster.run(&["backup", &file]).succeeded();
    former.extend(clients(&cluster, SHORT));
    cluster.nodes.clear();
    fs::remove_dir_all(&dir).expect("a directory");

    let restore = |term| {
        run(&[
            "restore",
            &file,
            "--id=1",
            "--into",
            &dir,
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
    let path = |name: &str| cluster.dir.path().join(name).display().to_string();
    let (old, dir) = (path("old"), path("1"));
    // A new cluster serves clients a moment before it has an identity that they could bind to.
    registered(&cluster, 3);
    let mut former = clients(&cluster, SHORT);
    // This read shows that the survivor has these sessions. It misses the later ones.
    let one = format!("--servers={}", cluster.servers(1));
    run(&["get", "earlier", &one, "--timeout-ms=30000"]).succeeded();
    drop(cluster.nodes.remove(0));
    former.extend(clients(&cluster, SHORT));
    cluster.nodes.clear();
    fs::rename(&dir, &old).expect("a directory");
    fs::remove_dir_all(cluster.dir.path().join("2")).expect("a directory");

    let into = format!("--into={dir}");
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
