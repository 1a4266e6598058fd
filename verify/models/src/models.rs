//! The models by theme. Each has a few threads of the real node and a property.

mod campaign;
mod cluster;
mod confirming;
mod deep;
mod degraded;
mod durability;
mod futures;
mod installing;
pub(crate) mod leading;
mod local_network;
mod lock;
mod pausing;
mod promises;
mod promoting;
mod proposing;
mod reading;
mod replicating;
mod shutdown;
mod started;
mod storage;
mod storing_snapshots;
mod succession;
mod transferring;
mod udp;
mod values;
mod votes;
mod watching;
mod wider;

use crate::harness::Model;
use crate::pairs;

/// All models, in the order of the table.
pub fn all() -> impl Iterator<Item = &'static Model> {
    [
        votes::MODELS,
        campaign::MODELS,
        succession::MODELS,
        cluster::MODELS,
        durability::MODELS,
        leading::MODELS,
        proposing::MODELS,
        replicating::MODELS,
        pausing::MODELS,
        installing::MODELS,
        storing_snapshots::MODELS,
        degraded::MODELS,
        storage::MODELS,
        reading::MODELS,
        confirming::MODELS,
        transferring::MODELS,
        promoting::MODELS,
        watching::MODELS,
        lock::MODELS,
        local_network::MODELS,
        udp::MODELS,
        udp::clients::MODELS,
        udp::exchanges::MODELS,
        udp::failover::MODELS,
        udp::paths::MODELS,
        udp::lengths::MODELS,
        udp::reassembly::MODELS,
        udp::datagrams::MODELS,
        udp::requests::MODELS,
        udp::tickets::MODELS,
        udp::texts::MODELS,
        started::threads::MODELS,
        started::ends::MODELS,
        started::restarts::MODELS,
        started::state_on_disk::MODELS,
        started::waits::MODELS,
        values::sessions::MODELS,
        values::settings::MODELS,
        values::store::MODELS,
        promises::MODELS,
        futures::MODELS,
        shutdown::MODELS,
    ]
    .into_iter()
    .flatten()
    .chain(pairs::all())
    .chain(udp::pairs::MODELS)
    .chain(wider::all())
    .chain(deep::MODELS)
}
