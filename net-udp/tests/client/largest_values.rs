//! The largest value of each numeric setting of the transport and the client, and of the timeouts
//! that calls take.

use std::io::Read;
use std::time::Duration;

use biglock::{Change, Config, NodeId};
use biglock_doubles::started;
use biglock_udp::codec::MAX_DATAGRAM;
use biglock_udp::{
    ClientConfig, KvClient, UdpConfig, UdpTransport, find_node, query_details, query_status,
};

use crate::cluster::{CLUSTER, Cluster, Server, joining};
use crate::common::{TIMEOUT, client_config, loopback, udp_config};
use crate::executor::block_on;

const FOREVER: Duration = Duration::MAX;

type Raise = fn(&mut UdpConfig, &mut ClientConfig);

const SETTINGS: [Raise; 7] = [
    |node, client| (node.cluster, client.cluster) = (u64::MAX, u64::MAX),
    |node, client| (node.max_datagram, client.max_datagram) = (MAX_DATAGRAM, MAX_DATAGRAM),
    // Linux caps a buffer's size, but other systems may refuse it.
    |node, _| node.receive_buffer = cfg!(target_os = "linux").then_some(usize::MAX),
    |node, _| node.send_buffer = cfg!(target_os = "linux").then_some(usize::MAX),
    |_, client| client.max_command_bytes = Some(usize::MAX),
    |_, client| client.patience = FOREVER,
    |_, client| (client.timeout, client.patience) = (FOREVER - Duration::from_nanos(1), FOREVER),
];

/// Commits a large value, and sends it to a new member in a snapshot.
fn run(raised: &[Raise]) {
    let mut client = client_config(CLUSTER, []);
    client.timeout = TIMEOUT;
    let [first, second] = [1, u64::MAX].map(|id| {
        let mut node = udp_config(NodeId(id), CLUSTER, loopback());
        raised
            .iter()
            .for_each(|raise| raise(&mut node, &mut client));
        UdpTransport::bind(node).unwrap()
    });
    client.servers.insert(NodeId(1), first.local_addr());
    let (id, address) = (NodeId(u64::MAX), second.local_addr().to_string());
    let mut config = Config::new(1, [1]);
    (config.trailing_entries, config.max_inflight_messages) = (0, usize::MAX);
    let _first = Server::start(config, first);
    let second = Server::start(joining(id.0), second.with_peers(client.servers.clone()));

    let kv = KvClient::connect(client).unwrap();
    kv.put("key", vec![7; 50_000]).unwrap();
    let puts = Vec::from_iter((0..100).map(|_| started(kv.put_async("key", vec![7; 1000]))));
    puts.into_iter().for_each(|put| block_on(put).unwrap());
    let patient = kv.with_timeout(FOREVER);
    block_on(patient.put_async("key", vec![7; 50_000])).unwrap();
    assert_eq!(kv.get("key").unwrap().unwrap().len(), 50_000);
    assert_eq!(kv.keys("", None, usize::MAX).unwrap().keys, ["key"]);
    let client = kv.client();
    let mut backup = client.backup(FOREVER).unwrap();
    backup.read_to_end(&mut Vec::new()).unwrap();
    drop(backup);
    let last = client.snapshot(1).unwrap();
    (client.change_members(Change::AddLearner { id, address })).unwrap();
    patient.close().unwrap();
    second.node.wait_for_applied(last.index, TIMEOUT).unwrap();
}

#[test]
fn the_settings_work_at_their_largest_values_singly_and_together() {
    SETTINGS.chunks(1).for_each(run);
    run(&SETTINGS);
}

#[test]
fn a_status_query_accepts_the_largest_timeout() {
    let cluster = Cluster::start(1);
    let at = cluster.addresses[&NodeId(1)];
    query_status(at, CLUSTER, FOREVER).unwrap();
    query_details(at, CLUSTER, FOREVER).unwrap();
    find_node(&at.into(), CLUSTER, FOREVER, None).unwrap();
}

#[test]
fn a_refused_value_gets_advice_that_can_be_followed() {
    let refusal = |raise: fn(&mut ClientConfig)| {
        let mut config = client_config(CLUSTER, [(NodeId(1), loopback())]);
        raise(&mut config);
        KvClient::connect(config).unwrap_err().to_string()
    };
    assert!(refusal(|it| it.timeout = FOREVER).contains("lower the timeout"));
    let largest = MAX_DATAGRAM.to_string();
    assert!(refusal(|it| it.max_datagram = usize::MAX).contains(&largest));
    let mut config = udp_config(NodeId(1), CLUSTER, loopback());
    config.max_datagram = usize::MAX;
    assert!(
        UdpTransport::bind(config)
            .unwrap_err()
            .to_string()
            .contains(&largest)
    );
}
