//! The models by topic. Each has a few threads of the real node and a property.
//!
//! A model whose name starts with `wider-` has more nodes, replies or crash points than the others
//! of its file. These stay, because the smallest check that can find a bug should find it.

mod campaign;
mod cluster;
mod degraded;
mod durability;
mod installing;
mod leading;
mod local_network;
mod lock;
mod members;
mod proposing;
mod reading;
mod replicating;
mod replies;
mod shutdown;
mod started;
mod storage;
mod storing_snapshots;
mod udp;
mod values;
mod votes;
mod watching;

use crate::harness::Model;
use crate::pairs;

/// All models, in the order of the table.
pub fn all() -> impl Iterator<Item = &'static Model> {
    let topics = [
        votes::MODELS,
        campaign::MODELS,
        cluster::MODELS,
        durability::MODELS,
        leading::MODELS,
        proposing::MODELS,
        replicating::MODELS,
        installing::MODELS,
        storing_snapshots::MODELS,
        degraded::MODELS,
        storage::MODELS,
        reading::MODELS,
        members::MODELS,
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
        started::state_on_disk::MODELS,
        started::waits::MODELS,
        values::sessions::MODELS,
        values::settings::MODELS,
        values::store::MODELS,
        replies::MODELS,
        shutdown::MODELS,
    ];
    let last = [
        udp::pairs::MODELS,
        votes::WIDER,
        campaign::WIDER,
        cluster::WIDER,
        watching::WIDER,
        durability::WIDER,
        installing::WITH_CRASH,
        proposing::WIDER,
        shutdown::TWO_CALLERS,
        members::WIDER,
        installing::WIDER,
        shutdown::WIDER,
        reading::WIDER,
    ];
    let (topics, last) = (topics.into_iter().flatten(), last.into_iter().flatten());
    topics.chain(pairs::all()).chain(last)
}
