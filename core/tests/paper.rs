//! The extended Raft paper (Ongaro and Ousterhout, 2014) and the dissertation (Ongaro, 2014), one
//! test per sentence. A test's comment quotes the sentence, and its body runs it on the protocol in
//! virtual time.

mod common;

#[path = "paper/dissertation.rs"]
mod dissertation;
#[path = "paper/writes.rs"]
mod durability;
#[path = "paper/economy.rs"]
mod economy;
#[path = "paper/figure_2.rs"]
mod figure_2;
#[path = "paper/guards.rs"]
mod guards;
#[path = "paper/identity.rs"]
mod identity;
#[path = "paper/leader_process.rs"]
mod leader_process;
#[path = "paper/limits.rs"]
mod limits;
#[path = "paper/long_messages.rs"]
mod long_messages;
#[path = "paper/promises.rs"]
mod promises;
#[path = "paper/removal.rs"]
mod removal;
#[path = "paper/terms.rs"]
mod section_5_1_terms;
#[path = "paper/elections.rs"]
mod section_5_2_elections;
#[path = "paper/replication.rs"]
mod section_5_3_replication;
#[path = "paper/restriction.rs"]
mod section_5_4_1_restriction;
#[path = "paper/commitment.rs"]
mod section_5_4_2_commitment;
#[path = "paper/timing.rs"]
mod section_5_5_and_5_6_crashes_and_timing;
#[path = "paper/membership.rs"]
mod section_6_membership;
#[path = "paper/install_snapshot.rs"]
mod section_7_install_snapshot;
#[path = "paper/snapshots.rs"]
mod section_7_snapshots;
#[path = "paper/clients.rs"]
mod section_8_clients;
#[path = "paper/sessions.rs"]
mod section_8_sessions;
#[path = "paper/snapshot_replies.rs"]
mod snapshot_replies;
#[path = "paper/stalls.rs"]
mod stalls;
#[path = "paper/state_version.rs"]
mod state_version;
#[path = "paper/succession.rs"]
mod succession;
#[path = "paper/transfer.rs"]
mod transfer;
