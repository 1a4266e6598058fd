//! The etcd side of the comparison: etcd processes, and an async task for each client, which calls
//! the leader over gRPC.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use biglock_benches::failover::etcd::node_command;
use biglock_launcher::Ports;
use etcd_client::{Client, KvClient};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Result;
use super::calls::{Call, Request, Requests};
use super::nodes::{self, Nodes, Site};
use super::rows::Row;
use super::turn::{Clients, Cluster, Store, View};
use crate::REPLY_TIMEOUT;

/// etcd's storage quota in bytes, set to the recommended maximum. On a fast disk, a single run
/// would exceed the default quota.
const QUOTA: u64 = 8 << 30;

/// How many clients share a gRPC connection. Sharing saves system calls, but a single task reads
/// all replies on a connection, and would become a bottleneck with too many clients.
const CLIENTS_PER_CONNECTION: usize = 64;
const MIN_CONNECTIONS: usize = 2;

pub(super) fn store(program: PathBuf) -> Store {
    Store {
        name: "etcd",
        program,
        clients: format!("Clients are tasks. Up to {CLIENTS_PER_CONNECTION} share a connection."),
        start,
    }
}

/// Starts an etcd cluster. It never uses TLS, even for the workload in which Biglock authenticates
/// its datagrams.
fn start(program: &Path, site: &Site<'_>, _: Row) -> Result<Cluster> {
    let ports = Ports::reserve(2 * nodes::COUNT)?;
    let (peers, servers) = ports.addresses().split_at(nodes::COUNT);
    let [peers, servers] = [peers, servers].map(|ports| site.network.addresses(ports));
    let nodes = Nodes::start(site, ports, |node, data| {
        let mut command = node_command(program, node, &peers, servers[node], data);
        command.arg(format!("--quota-backend-bytes={QUOTA}"));
        command
    })?;
    let runtime = Runtime::new()?;
    let clients = Box::new(Tasks { servers, runtime });
    Ok(Cluster { clients, nodes })
}

struct Tasks {
    servers: Vec<SocketAddr>,
    runtime: Runtime,
}

impl Tasks {
    async fn connect(&self, node: usize) -> Result<Client> {
        let connect = Client::connect([format!("http://{}", self.servers[node])], None);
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

    fn run(&self, count: usize, leader: usize, requests: Arc<Requests>) -> Result<Vec<Call>> {
        self.runtime.block_on(async {
            let mut connections = Vec::new();
            for _ in 0..count.div_ceil(CLIENTS_PER_CONNECTION).max(MIN_CONNECTIONS) {
                connections.push(self.connect(leader).await?);
            }
            let mut tasks = JoinSet::new();
            for connection in connections.iter().cycle().take(count) {
                tasks.spawn(run_client(connection.kv_client(), requests.clone()));
            }
            Ok(tasks.join_all().await.into_iter().flatten().collect())
        })
    }
}

async fn run_client(mut client: KvClient, requests: Arc<Requests>) -> Vec<Call> {
    let mut calls = Vec::new();
    while let Some((request, begin)) = requests.next() {
        calls.push(requests.finish(begin, call(&mut client, request).await));
    }
    calls
}

async fn call(client: &mut KvClient, request: Request) -> Result<Option<usize>> {
    match request {
        Request::Put(key, value) => {
            timeout(REPLY_TIMEOUT, client.put(key, value, None)).await??;
            Ok(None)
        }
        // Without options, a read is linearizable.
        Request::Get(key) => {
            let reply = timeout(REPLY_TIMEOUT, client.get(key, None)).await??;
            Ok(reply.kvs().first().map(|pair| pair.value().len()))
        }
    }
}
