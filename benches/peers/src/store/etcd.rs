//! The etcd side of the comparison: etcd processes, and an async task for each caller, which calls
//! the leader over gRPC.

mod tls;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use biglock_benches::failover::etcd::node_command;
use biglock_launcher::Ports;
use etcd_client::{Client, KvClient};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use self::tls::Tls;
use super::Result;
use super::calls::{Call, Request, Requests};
use super::nodes::{self, Nodes, Site};
use super::rows::{Row, Sharing};
use super::tasks::{self, Caller};
use super::turn::{Clients, Cluster, Store, View};
use crate::REPLY_TIMEOUT;

/// etcd's storage quota in bytes, set to the recommended maximum. On a fast disk, a single run
/// would exceed the default quota.
const QUOTA: u64 = 8 << 30;

/// How many callers share a gRPC connection. Sharing saves system calls, but a single task reads
/// all replies on a connection, and would become a bottleneck with too many callers.
const CALLERS_PER_CONNECTION: usize = 64;
const MIN_CONNECTIONS: usize = 2;

/// etcd without TLS, and etcd with TLS.
pub(super) fn stores(program: PathBuf) -> [Store; 2] {
    let plain = Store {
        name: "etcd",
        program: program.clone(),
        clients: format!(
            "Callers are tasks, up to {CALLERS_PER_CONNECTION} per connection. In `separate` rows, \
             each has its own connection."
        ),
        start: |program, site| start(program, site, false),
    };
    let note = if tls::has_http_flag(&program) {
        ""
    } else {
        "\n    This release cannot give gRPC its own port, which slows etcd down."
    };
    let with_tls = Store {
        name: "etcd TLS",
        program,
        clients: format!("The same, with TLS for clients and peers.{note}"),
        start: |program, site| start(program, site, true),
    };
    [plain, with_tls]
}

fn start(program: &Path, site: &Site<'_>, has_tls: bool) -> Result<Cluster> {
    let ports = Ports::reserve(3 * nodes::COUNT)?;
    let addresses = |nth: usize| {
        let reserved = &ports.addresses()[nth * nodes::COUNT..][..nodes::COUNT];
        site.network.addresses(reserved)
    };
    let [peers, servers, http] = [0, 1, 2].map(addresses);
    let tls = has_tls.then(|| Tls::generate(site.scratch, &servers));
    let tls = tls.transpose()?;
    let nodes = Nodes::start(site, ports, |node, data| {
        let mut command = node_command(program, node, &peers, servers[node], data);
        command.arg(format!("--quota-backend-bytes={QUOTA}"));
        match &tls {
            Some(tls) => tls.node_command(&command, http[node]),
            None => command,
        }
    })?;
    let clients = Box::new(Tasks {
        servers,
        tls,
        runtime: Runtime::new()?,
    });
    Ok(Cluster { clients, nodes })
}

struct Tasks {
    servers: Vec<SocketAddr>,
    tls: Option<Tls>,
    runtime: Runtime,
}

impl Tasks {
    async fn connect(&self, node: usize) -> Result<Client> {
        // The client chooses the scheme `https` if the options include TLS.
        let options = self.tls.as_ref().map(Tls::client_options);
        let connect = Client::connect([self.servers[node].to_string()], options);
        Ok(timeout(REPLY_TIMEOUT, connect).await??)
    }
}

impl Clients for Tasks {
    fn view(&self, node: usize) -> Result<View> {
        self.runtime.block_on(async {
            let status = timeout(REPLY_TIMEOUT, self.connect(node).await?.status()).await??;
            if status.leader() == 0 {
                return Err("a node knows no leader".into());
            }
            let id = status.header().map(|header| header.member_id());
            Ok(View {
                term: status.raft_term(),
                is_leader: id == Some(status.leader()),
            })
        })
    }

    fn run(&self, row: Row, leader: usize, requests: Arc<Requests>) -> Result<Vec<Call>> {
        let count = match row.sharing {
            Sharing::Shared => (row.callers.div_ceil(CALLERS_PER_CONNECTION)).max(MIN_CONNECTIONS),
            Sharing::Separate => row.callers,
        };
        self.runtime.block_on(async {
            let mut connections = Vec::new();
            for _ in 0..count {
                // A client connects at its first call. Thousands of TLS handshakes would outlast
                // the warm-up, so make that call before the clock starts.
                let mut connection = self.connect(leader).await?;
                timeout(REPLY_TIMEOUT, connection.status()).await??;
                connections.push(connection);
            }
            let callers = connections.iter().cycle().take(row.callers);
            Ok(tasks::run(callers.map(Client::kv_client), requests).await)
        })
    }
}

impl Caller for KvClient {
    async fn call(&mut self, request: Request) -> Result<Option<usize>> {
        match request {
            Request::Put(key, value) => {
                timeout(REPLY_TIMEOUT, self.put(key, value, None)).await??;
                Ok(None)
            }
            // Without options, a read is linearizable.
            Request::Get(key) => {
                let reply = timeout(REPLY_TIMEOUT, self.get(key, None)).await??;
                Ok(reply.kvs().first().map(|pair| pair.value().len()))
            }
        }
    }
}
