//! The bytes and the JSON that each release wrote, for every public type that can be serialised.

mod batch;
mod extensions;

use biglock::kv::{Command, Reply};
use biglock::node::{
    CommitLatency, LeaderLoss, Leadership, LostLeader, Mark, Metrics, NoLeader, Record, Status,
    StatusDetails, TracedState, Votes,
};
use biglock::raft::{
    AppendResult, BadChange, Batch, Body, Change, Chunk, ClusterId, Conflict, Entries, Entry,
    ExpectedIdentity, FollowerProgress, GaveUp, HardState, HeartbeatRound, Identity, Introduction,
    Marks, Member, Members, Message, Mismatch, NodeId, PartialSnapshot, Payload, Position, Refusal,
    Registry, RoleKind, SessionReply, SessionRequest, Sessions, Snapshot, SnapshotHead,
    SnapshotProgress, StateVersion, StorageId, Suffix, Term, VoteResult,
};
use biglock::{DiskCondition, DiskStatus, Time};
use biglock_doubles::fixed_bytes::{Checks, samples};

const SAMPLES: &str = include_str!("samples.txt");

#[test]
fn every_public_type_keeps_its_bytes() {
    let mut checks = Checks::of(samples(SAMPLES));
    checks.check::<AppendResult>();
    checks.check::<BadChange>();
    checks.check::<Batch>();
    checks.check::<Body>();
    checks.check::<Change>();
    checks.check::<Chunk>();
    checks.check::<ClusterId>();
    checks.check::<Command>();
    checks.check::<CommitLatency>();
    checks.check::<Conflict>();
    checks.check::<DiskCondition>();
    checks.check::<DiskStatus>();
    checks.check::<Entries>();
    checks.check::<Entry>();
    checks.check::<ExpectedIdentity>();
    checks.check::<FollowerProgress>();
    checks.check::<GaveUp>();
    checks.check::<HardState>();
    checks.check::<HeartbeatRound>();
    checks.check::<Identity>();
    checks.check::<Introduction>();
    checks.check::<LeaderLoss>();
    checks.check::<Leadership>();
    checks.check::<LostLeader>();
    checks.check::<Mark>();
    checks.check::<Marks>();
    checks.check::<Member>();
    checks.check::<Members>();
    checks.check::<Message>();
    checks.check::<Metrics>();
    checks.check::<Mismatch>();
    checks.check::<NoLeader>();
    checks.check::<NodeId>();
    checks.check::<PartialSnapshot>();
    checks.check::<Payload>();
    checks.check::<Position>();
    checks.check::<Record>();
    checks.check::<Refusal>();
    checks.check::<Registry>();
    checks.check::<Reply>();
    checks.check::<RoleKind>();
    checks.check::<SessionReply>();
    checks.check::<SessionRequest>();
    checks.check::<Sessions>();
    checks.check::<Snapshot>();
    checks.check::<SnapshotHead>();
    checks.check::<SnapshotProgress>();
    checks.check::<StateVersion>();
    checks.check::<Status>();
    checks.check::<StatusDetails>();
    checks.check::<StorageId>();
    checks.check::<Suffix>();
    checks.check::<Term>();
    checks.check::<Time>();
    checks.check::<TracedState>();
    checks.check::<biglock::node::VersionStatus>();
    checks.check::<VoteResult>();
    checks.check::<Votes>();
    // Users cannot name it. Its bytes are those of the maps in `Sessions`.
    checks.exempt("CowMap");
    checks.assert_complete(env!("CARGO_MANIFEST_DIR"));
}
