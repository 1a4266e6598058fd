//! A real node with a manual clock and small segments, on a fake disk whose files have an age.

use std::sync::Arc;
use std::time::Duration;

use biglock::disk_parts::{DiskState, Sizes};
use biglock::kv::KvStore;
use biglock::lock::Monitor;
use biglock::{Clock, Config, DiskStorage, LocalNetwork, Node, NodeId, Outside};
use biglock_doubles::EagerStorage;
use biglock_doubles::data_dir::WRITES;
use biglock_doubles::disk::{Directory, FakeDisk};
use biglock_doubles::watchdog::start_node;

/// The election timeouts are long enough for the clocks to advance by whole seconds.
const MIN_TIMEOUT_MS: u64 = 100_000;
pub const MAX_TIMEOUT_MS: u64 = 2 * MIN_TIMEOUT_MS;

pub struct Member {
    pub node: Node,
    pub state: KvStore,
    pub disk: FakeDisk,
    storage: Arc<Monitor<DiskState>>,
    /// The name and content of each file, in the order of their last modification.
    files: Vec<(String, Vec<u8>)>,
}

impl Member {
    pub fn start(network: &LocalNetwork, id: u64, disk: FakeDisk) -> Member {
        let mut sizes = Sizes::default();
        (sizes.shortest_spare, sizes.longest_spare) = (4 << 10, 4 << 10);
        let dir = Arc::new(disk.clone());
        let opened = DiskStorage::open_in(dir, NodeId(id), sizes, Clock::manual()).unwrap();
        disk.recognize_by(WRITES);
        let mut config = Config::new(id, 1..=3);
        config.clock = Clock::manual();
        config.heartbeat_interval = Duration::from_secs(1);
        config.election_timeout_min = Duration::from_millis(MIN_TIMEOUT_MS);
        config.election_timeout_max = Duration::from_millis(MAX_TIMEOUT_MS);
        let (storage, state) = (opened.monitor(), KvStore::new());
        let transport = network.transport(id);
        Member {
            node: start_node(config, EagerStorage(opened), transport, state.clone()).unwrap(),
            state,
            disk,
            storage,
            files: Vec::new(),
        }
    }

    /// The clock of node 1 is ahead, so that only this node campaigns.
    pub fn clock_at_election(&self) -> u64 {
        match self.node.status().id {
            NodeId(1) => MAX_TIMEOUT_MS,
            _ => 0,
        }
    }

    /// Notes which files have changed since the last call.
    pub fn update_ages(&mut self) {
        let read = |name: String| (name.clone(), self.disk.content(&name));
        let mut files = Vec::from_iter(self.disk.names().unwrap().into_iter().map(read));
        files.sort_by_key(|file| {
            let unchanged = self.files.iter().position(|known| known == file);
            // Each write ends with an update of `biglock.writes`.
            (unchanged.unwrap_or(usize::MAX), file.0 == WRITES)
        });
        self.files = files;
    }

    /// The names of all files, oldest first.
    pub fn files_by_age(&self) -> Vec<String> {
        self.files.iter().map(|(name, _)| name.clone()).collect()
    }

    pub fn newest_segment(&self) -> Option<String> {
        let names = self.disk.names().unwrap().into_iter();
        names.filter(|name| name.starts_with("log-")).max()
    }

    /// Whether the node has warned of a lost file, and has not given the all-clear since.
    pub fn warns(&self) -> bool {
        let outside = &mut Outside::caller();
        self.storage
            .enter(outside, "test", |state| state.has_lost_files())
    }

    pub fn after_power_failure(&self) -> FakeDisk {
        FakeDisk::new(self.disk.state().crashed(|_, _| false))
    }
}
