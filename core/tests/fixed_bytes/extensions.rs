//! The messages of Biglock's extensions, which are encoded inside those of Raft. `extensions.txt`
//! has what the code of release 0.5.0 sends in the same steps.

use biglock::raft::{
    Body, HeartbeatRound, Identity, Marks, Raft, Refusal, StepContext, StorageId, UsableSpace,
    VoteResult,
};
use biglock::{NodeId, Time};
use biglock_doubles::cluster::{MIN, append, granted, last, matched, message, settings, stored};

const AT: StepContext = StepContext {
    now: Time::ZERO,
    random: 0x0123_4567_89ab_cdef,
};

/// Node 2 of three, with entries of these terms. It either uses leases or runs on a copy.
fn node(terms: &[u64], is_copy: bool) -> Raft {
    let (mut settings, mut disk) = (settings(2, 3), stored(terms));
    settings.lease = (!is_copy).then_some(MIN / 2);
    settings.check_quorum = true;
    let (folder, registry) = (StorageId(20), None);
    (disk.identity, disk.is_copy) = (Some(Identity { folder, registry }), is_copy);
    disk.set_marks(Some(Marks::default()));
    let mut raft = Raft::new(AT, settings, disk);
    raft.guard_empty_storage();
    raft.order_succession();
    raft.offer_upgrades(1);
    raft
}

fn receive(raft: &mut Raft, from: u64, body: Body) {
    raft.receive(AT, message(from, 2, raft.term().0, body));
}

#[test]
fn every_message_of_an_extension_keeps_its_bytes() {
    let mut lines = String::new();
    let mut record = |raft: &mut Raft, what: &str| {
        while let Some(write) = raft.take_write() {
            raft.written(write.id);
        }
        lines += &format!("# {what}\n");
        for sent in raft.take_messages().iter().filter(|it| it.to == NodeId(1)) {
            let bytes = biglock::codec::encode(&sent.body);
            lines.extend(bytes.iter().map(|byte| format!("{byte:02x}")));
            lines += "\n";
        }
    };

    let empty = &mut node(&[], false);
    let _ = empty.campaign(AT);
    record(empty, "a pre-vote with the hash of the initial members");

    let leader = &mut node(&[1], false);
    let ballot = leader.campaign(AT);
    record(leader, "a vote request");
    receive(leader, 1, granted());
    assert!(leader.count_votes(AT, ballot).is_none());
    record(leader, "entries with a lease, an identity query");
    for follower in [1, 3] {
        receive(leader, follower, matched(2));
    }
    leader.heartbeat(AT);
    record(
        leader,
        "version and identity queries, the common index, a heartbeat",
    );

    let copy = &mut node(&[1, 1, 1], true);
    let (left, ceiling) = (3 << 10, 5 << 10);
    copy.set_space(UsableSpace { left, ceiling });
    receive(copy, 1, append(&[1; 5], &[], 5));
    record(copy, "a space report, a rejection by a copy");
    let mut heartbeat = append(&[1; 3], &[], 5);
    if let Body::AppendEntries { beat, .. } = &mut heartbeat {
        let (round, sent) = (9 << 40 | 1, Time::from_nanos(7));
        *beat = HeartbeatRound { round, sent };
    }
    receive(copy, 1, heartbeat);
    record(copy, "a promise that ends with a restart");
    receive(copy, 1, Body::ReadIndex { read: u64::MAX });
    record(copy, "a version reply");
    for (attempt, what) in [(7, "possible"), (u64::MAX << 32, "certain")] {
        let last = last(&[1; 4]);
        receive(copy, 1, Body::PreVote { attempt, last });
        record(copy, &format!("a commit index, a reply with a {what} loss"));
    }
    let (read, index) = (u64::MAX - 3, Some(2));
    receive(copy, 1, Body::ReadIndexReply { read, index });
    let attempt = copy.campaign(AT).campaign().1.expect("a pre-vote");
    let answer = VoteResult::Refused(Refusal::LogBehind);
    receive(copy, 1, Body::PreVoteReply { attempt, answer });
    record(copy, "a pre-vote with the common index, a slot offer");

    let expected = include_str!("extensions.txt");
    assert!(lines.lines().eq(expected.lines()), "now sent:\n{lines}");
}
