//! Warns about node settings that are valid, but probably a mistake.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::ensure;
use biglock_udp::NodeAddress;

use super::settings::{Settings, StorageKind};
use biglock_udp::internals::this_machine;

/// An election timeout of at least this length gets a warning: the user probably mistook the unit.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for resolving this node's own host name at startup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a warning for each suspicious setting.
///
/// On the first start, this also compares the node's own entry in `peers` with its listen address.
/// A mismatch suggests that the entry was meant for another node and has a mistyped ID, which would
/// leave that node out of the cluster.
///
/// # Errors
/// If such a mismatched entry is the only one in `peers`. The node would form a single-node
/// cluster, and acknowledge writes that the other nodes never receive.
pub fn check(settings: &Settings, is_first_start: bool) -> anyhow::Result<Vec<String>> {
    let Settings { config, listen, .. } = settings;
    let id = config.id;
    let mut warnings = Vec::new();
    if let Some(other) = this_machine::is_hidden_from(*listen, settings.peers.values().copied()) {
        warnings.push(format!(
            "this node listens on {listen}, which no other machine can reach, but `peers` lists \
             {other}: listen on an address in the network of the other nodes"
        ));
    }
    let is_durable = matches!(settings.storage, StorageKind::Directory(_));
    if listen.port() == 0 && is_durable && !settings.is_alone() {
        warnings.push(
            "this node listens on another port after each start, because the port in `listen` is \
             0: write the port that the other nodes expect"
                .into(),
        );
    }
    let any = listen.ip().is_unspecified();
    let mut others = settings.peers.iter().filter(|_| any);
    if let Some((other, at)) =
        others.find(|(_, at)| at.port() == listen.port() && this_machine::has(at.ip()))
    {
        warnings.push(format!(
            "`peers` lists {other} at {at}, but this node listens there: correct the entry"
        ));
    }
    if config.election_timeout_max >= LONG_TIMEOUT {
        warnings.push(format!(
            "after a leader failure, the cluster may wait for {:?} before it elects another one: \
             election timeouts are in milliseconds",
            config.election_timeout_max
        ));
    }
    let Some(entry) = settings.own_entry.as_ref().filter(|_| is_first_start) else {
        return Ok(warnings);
    };
    let where_it_is = match is_here(entry, *listen) {
        Ok(true) => return Ok(warnings),
        Ok(false) => format!("but this node listens on {listen}"),
        Err(why) => format!("which this machine cannot resolve ({why})"),
    };
    ensure!(
        !settings.is_alone(),
        "`peers` lists only {id}, at {entry}, {where_it_is}: if another node has this address, \
         correct its node ID and list all other nodes; if there is no other node, write --peers \
         {}={listen}",
        id.0
    );
    let unless = match entry.ip() {
        Some(_) => "the network redirects that address to this node",
        None => "the other nodes reach this node by that name",
    };
    warnings.push(format!(
        "`peers` lists {id} at {entry}, {where_it_is}: correct the entry, unless {unless}"
    ));
    Ok(warnings)
}

/// Whether datagrams sent to `entry` would reach a local socket bound to `listen`. Resolves `entry`
/// if it is a host name. NAT and port forwarding are not taken into account.
fn is_here(entry: &NodeAddress, listen: SocketAddr) -> io::Result<bool> {
    // Port 0 matches any port, because the operating system chooses the actual one.
    let same_port = entry.port() == listen.port() || entry.port() == 0 || listen.port() == 0;
    let same_host = |ip: IpAddr| {
        let any = listen.ip().is_unspecified() && this_machine::has(ip);
        // Some systems resolve the machine's own name to a loopback address.
        let own_name = entry.ip().is_none() && ip.is_loopback();
        ip == listen.ip() || ip.is_unspecified() || any || own_name
    };
    if !same_port {
        return Ok(false);
    }
    let found = entry.resolve_within(LOOKUP_TIMEOUT)?;
    Ok(found.iter().any(|address| same_host(address.ip())))
}

#[cfg(test)]
mod tests {
    use super::super::settings::NodeOptions;
    use super::*;
    use crate::election_options::ElectionOptions;

    #[test]
    fn an_entry_is_that_of_this_node_if_it_can_be_reached_there() {
        for (entry, listen, here) in [
            ("127.0.0.1:7", "127.0.0.1:7", true),
            ("127.0.0.1:8", "127.0.0.1:7", false),
            ("127.0.0.1:8", "127.0.0.1:0", true),
            ("127.0.0.2:7", "127.0.0.1:7", false),
            ("0.0.0.0:7", "127.0.0.1:7", true),
            ("127.0.0.1:7", "0.0.0.0:7", true),
            // Reserved for documentation, so no machine has it.
            ("192.0.2.1:7", "0.0.0.0:7", false),
            ("localhost:7", "127.0.0.1:7", true),
            ("localhost:8", "127.0.0.1:7", false),
        ] {
            let (at, listen) = (entry.parse().unwrap(), listen.parse().unwrap());
            assert_eq!(is_here(&at, listen).unwrap(), here, "{entry} for {listen}");
        }
    }

    #[test]
    fn a_setting_that_is_probably_a_mistake_is_named() {
        let warnings = |listen: &str, peers: &str, max: u64| {
            let options = NodeOptions {
                id: Some(1),
                listen: Some(listen.parse().unwrap()),
                peers: Some(vec![peers.parse().unwrap()]),
                data: Some("node-1".into()),
                ..NodeOptions::default()
            };
            let elections = ElectionOptions {
                election_timeout_max_ms: Some(max),
                ..ElectionOptions::default()
            };
            check(&options.resolve(elections).unwrap(), true).unwrap()
        };
        let far = "2=192.0.2.1:7";
        assert_eq!(warnings("127.0.0.1:7", "2=127.0.0.1:8", 300), [""; 0]);
        for (warnings, words) in [
            (
                warnings("127.0.0.1:0", "2=127.0.0.1:8", 300),
                "after each start",
            ),
            (
                warnings("127.0.0.1:7", far, 300),
                "no other machine can reach",
            ),
            (
                warnings("127.0.0.1:7", "2=127.0.0.1:8", 300_000),
                "wait for 300s",
            ),
            (
                warnings("127.0.0.1:7", "1=127.0.0.1:9,2=127.0.0.1:8", 300),
                "lists node 1",
            ),
        ] {
            assert!(
                warnings.len() == 1 && warnings[0].contains(words),
                "{warnings:?}"
            );
        }
    }
}
