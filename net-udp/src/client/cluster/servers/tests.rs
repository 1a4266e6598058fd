//! A client's addresses, with a resolver of the test. Nothing is sent.

use super::*;
use crate::client::lane::system::is_of_another_machine;
use crate::socket::any_address;

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn v6(port: u16) -> SocketAddr {
    ([0, 0, 0, 0, 0, 0, 0, 1], port).into()
}

fn servers(addresses: &[&str]) -> Servers {
    let addresses = addresses.iter().map(|text| text.parse().unwrap());
    let config = ClientConfig::from_addresses(1, addresses);
    Servers::new(&config, any_address(false), is_of_another_machine)
}

fn all(servers: &Servers) -> Vec<SocketAddr> {
    let addresses = servers.nodes().map(|id| servers.address(id).unwrap());
    addresses.collect()
}

#[test]
fn each_address_of_a_name_belongs_to_the_node_that_answers_there() {
    let mut servers = servers(&["all:1"]);
    servers.on_resolved(&"all:1".parse().unwrap(), &[at(1), at(2), v6(3)]);
    let unknown = servers.nodes().next().unwrap();
    assert_eq!(all(&servers), [at(1)]);
    assert_eq!(servers.on_closed(at(1)), Some(unknown));
    assert_eq!(all(&servers), [at(2)]);
    servers.on_timeout(unknown);
    assert_eq!(all(&servers), [v6(3)]);
    servers.on_reply(NodeId(3), v6(3));
    assert_eq!(all(&servers), [v6(3), at(1)]);
    servers.on_reply(NodeId(4), v6(3));
    assert!(servers.nodes().eq([NodeId(4), unknown]));
}

#[test]
fn former_members_are_forgotten_and_configured_addresses_are_not() {
    let mut servers = servers(&["127.0.0.1:1000"]);
    servers.on_reply(NodeId(1), at(1000));
    for id in 1..200 {
        let (voter, address) = (true, Some(at(id)));
        servers.set_members(&[(NodeId(id.into()), MemberInfo { voter, address })].into());
    }
    assert_eq!(all(&servers), [at(199), at(1000)]);
}

#[test]
fn a_link_local_member_is_on_the_link_of_the_node_that_names_it() {
    let mut servers = servers(&["[fe80::1%7]:1"]);
    let [one, two] = ["[fe80::1%7]:1", "[fe80::2%7]:1"].map(|text| text.parse().unwrap());
    servers.on_reply(NodeId(1), one);
    servers.learn(NodeId(2), "[fe80::2]:1".parse().ok());
    let global = "[2001:db8::3]:1".parse().unwrap();
    servers.learn(NodeId(3), Some(global));
    assert_eq!(all(&servers), [one, two, global]);
}

#[test]
fn the_loopback_of_another_machine_is_not_learned() {
    // Reserved for documentation, so no machine has it.
    let far = "192.0.2.1:1".parse().unwrap();
    for (source, expected) in [(far, vec![far]), (at(1), vec![at(1), at(2)])] {
        let mut servers = servers(&[&source.to_string()]);
        servers.on_reply(NodeId(1), source);
        let member = |id: u16| {
            let (voter, address) = (true, Some(at(id)));
            (NodeId(id.into()), MemberInfo { voter, address })
        };
        servers.set_members(&[1, 2].map(member).into());
        servers.on_closed(source);
        assert_eq!(all(&servers), expected);
    }
}
