//! Prints why a node has no leader, if only that node knows the reason.

use std::io::{self, Write};
use std::time::Duration;

use biglock::{NoLeader, NodeId};
use biglock_udp::{ClientError, Keys, LastResponse, find_node};

use super::cluster::Cluster;
use crate::value_parsers::Server;

/// The nodes that can be asked.
pub struct Reasons {
    servers: Vec<Server>,
    cluster: u64,
    keys: Option<Keys>,
    timeout: Duration,
}

impl Reasons {
    /// Those of this cluster.
    pub fn new(cluster: &Cluster) -> Reasons {
        Reasons {
            servers: cluster.servers(),
            cluster: cluster.cluster,
            // The command itself reports an invalid file.
            keys: cluster.keys().ok().flatten(),
            timeout: cluster.short_timeout(),
        }
    }

    /// Prints the reason to standard error if a command failed because a node knows no leader, and
    /// a majority would not help.
    pub fn print(&self, error: &anyhow::Error) {
        let without = error.chain().find_map(|cause| match cause.downcast_ref() {
            Some(ClientError::TimedOut {
                heard: LastResponse::NoLeader(id),
                ..
            }) => Some(*id),
            _ => None,
        });
        if let Some((id, why)) = without.and_then(|id| self.ask(id)) {
            let _ = writeln!(io::stderr(), "biglock: {id} has no leader: {why}");
        }
    }

    /// Asks the server with this number, or else the first one. Another node may answer there.
    fn ask(&self, id: NodeId) -> Option<(NodeId, NoLeader)> {
        let server = self.servers.iter().find(|server| server.id == Some(id));
        let addr = &server.or(self.servers.first())?.addr;
        let (_, report) = find_node(addr, self.cluster, self.timeout, self.keys.as_ref()).ok()?;
        let why = report.status.no_leader;
        let why = why.filter(|why| matches!(why, NoLeader::Mismatched(_)))?;
        Some((report.status.id, why))
    }
}
