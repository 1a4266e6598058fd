//! A cluster in which one node can be cut off from the others. Clients still reach that node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use biglock::kv::KvStore;
use biglock::{Config, MemoryStorage, Message};
use biglock_doubles::HookedTransport;
use biglock_doubles::watchdog::start_node;
use biglock_udp::{UdpTransport, kv_reader};

use crate::cluster::{Cluster, Server, bind, long_timeouts};
use crate::common::{addresses, loopback};

pub struct Partitioned {
    pub cluster: Cluster,
    /// The ID of the isolated node, or 0.
    isolated: Arc<AtomicU64>,
}

impl Partitioned {
    pub fn start(configure: fn(&mut Config)) -> Partitioned {
        let bound = [1, 2, 3].map(|id| bind(id, loopback()));
        let (addresses, isolated) = (addresses(&bound), Arc::new(AtomicU64::new(0)));
        let start = |(id, transport): (u64, UdpTransport)| {
            let (store, isolated) = (KvStore::new(), isolated.clone());
            let transport = transport.with_peers(addresses.clone());
            let transport = transport.with_reader(kv_reader(store.clone()));
            let hooked =
                HookedTransport::new(transport.clone()).on_send(move |to, outside, all| {
                    let isolated = isolated.load(Ordering::Relaxed);
                    let passes = |it: &&Message| ![it.from.0, it.to.0].contains(&isolated);
                    to.send(outside, &Vec::from_iter(all.iter().filter(passes).cloned()));
                });
            let mut config = Config::new(id, 1..=3);
            long_timeouts(&mut config);
            configure(&mut config);
            let node = start_node(config, MemoryStorage::new(), hooked, store.clone()).unwrap();
            let server = Server {
                node,
                transport,
                store,
            };
            (id, server)
        };
        let cluster = Cluster {
            nodes: (1..).zip(bound).map(start).collect(),
            addresses,
            keys: None,
        };
        Partitioned { cluster, isolated }
    }

    pub fn isolate(&self, id: Option<u64>) {
        self.isolated.store(id.unwrap_or(0), Ordering::Relaxed);
    }
}
