//! Runs one measurement (a *turn*): starts a new Biglock or etcd cluster, and applies one workload.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use biglock_benches::failover::history::Leader;
use biglock_benches::support::stopwatch::{now, pause};

use super::Result;
use super::calls::{Call, Requests};
use super::figures::Figures;
use super::nodes::{self, Nodes, Site};
use super::rows::{Operation, Row, Sharing};

/// The timeout for electing a leader, and for writing all keys before a read workload.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);
const FILLING_CALLERS: usize = 32;

pub(super) struct Store {
    pub(super) name: &'static str,
    pub(super) program: PathBuf,
    /// A sentence that describes this store's clients, printed above the table.
    pub(super) clients: String,
    pub(super) start: fn(program: &Path, &Site<'_>) -> Result<Cluster>,
}

pub(super) struct Cluster {
    pub(super) clients: Box<dyn Clients>,
    pub(super) nodes: Nodes,
}

/// The client side of a Biglock or etcd cluster. Nodes are identified by a zero-based index.
pub(super) trait Clients {
    /// Queries a node's term and role. Fails if the node knows no leader.
    fn view(&self, node: usize) -> Result<View>;

    /// Runs the callers of `row`, each making one call at a time, until `requests` is exhausted.
    fn run(&self, row: Row, leader: usize, requests: Arc<Requests>) -> Result<Vec<Call>>;
}

pub(super) struct View {
    pub(super) term: u64,
    pub(super) is_leader: bool,
}

/// Starts a cluster and measures the workload `row` for `time`. A warm-up of `time / 4` comes
/// first, in which Biglock's clients find the leader and open their sessions.
pub(super) fn measure(store: &Store, row: Row, time: Duration, site: &Site<'_>) -> Result<Figures> {
    // Flush the previous run's dirty pages, so that their writeback does not slow down this run.
    rustix::fs::sync();
    let mut cluster = (store.start)(&store.program, site)?;
    if row.operation == Operation::Get {
        cluster.fill(row)?;
    }
    let leader = cluster.await_leader()?;
    let measured = time / 4..time / 4 + time;
    let requests = Arc::new(Requests::of(row, measured.end));
    let calls = cluster.clients.run(row, leader.node, requests)?;
    Ok(Figures {
        new_terms: cluster.await_leader()?.term - leader.term,
        memory: cluster.nodes.peak_memory(),
        ..Figures::of_calls(&calls, measured)
    })
}

impl Cluster {
    fn fill(&mut self, mut row: Row) -> Result<()> {
        (row.callers, row.sharing) = (FILLING_CALLERS, Sharing::Shared);
        let leader = self.await_leader()?;
        let requests = Arc::new(Requests::filling(row, SETUP_TIMEOUT));
        let calls = self.clients.run(row, leader.node, requests)?;
        let late = (calls.len() < row.keys).then_some("it takes too long");
        match calls.iter().find_map(|call| call.error.as_deref()).or(late) {
            Some(why) => Err(format!("cannot write the keys: {why}").into()),
            None => Ok(()),
        }
    }

    fn await_leader(&mut self) -> Result<Leader> {
        let begin = now();
        loop {
            self.nodes.check()?;
            match self.leader() {
                Err(_) if now().since(begin) < SETUP_TIMEOUT => pause(POLL),
                result => return result,
            }
        }
    }

    /// The leader that all nodes follow.
    fn leader(&self) -> Result<Leader> {
        let views = (0..nodes::COUNT).map(|node| self.clients.view(node));
        let views = views.collect::<Result<Vec<View>>>()?;
        let term = views[0].term;
        match views.iter().position(|view| view.is_leader) {
            Some(node) if views.iter().all(|view| view.term == term) => Ok(Leader { term, node }),
            _ => Err("the nodes did not agree on a leader".into()),
        }
    }
}
