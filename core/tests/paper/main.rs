//! The extended Raft paper (Ongaro and Ousterhout, 2014) and the dissertation (Ongaro, 2014), one
//! test per sentence. A test's comment quotes the sentence, and its body runs it on the protocol in
//! virtual time.

mod bootstrap;
mod busy_changes;
mod dissertation;
mod durability;
mod economy;
mod figure_2;
mod follower_reads;
mod foreign_learner;
mod identity;
mod interrupted_snapshots;
mod joining;
mod leader_process;
mod learner_delay;
mod limits;
mod log;
mod long_messages;
mod member_status;
mod missed_members;
mod old_images;
mod preconditions;
mod promises;
mod removal;
mod restored;
mod returning;
mod section_5_1_terms;
mod section_5_2_elections;
mod section_5_3_replication;
mod section_5_4_1_restriction;
mod section_5_4_2_commitment;
mod section_5_5_and_5_6_crashes_and_timing;
mod section_6_membership;
mod section_7_install_snapshot;
mod section_7_snapshots;
mod section_8_clients;
mod section_8_sessions;
mod snapshot_replies;
mod stalls;
mod state_version;
mod succession;
mod transcript;
mod transfer;
