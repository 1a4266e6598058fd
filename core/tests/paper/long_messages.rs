//! Messages that only the latest release can receive: when a leader sends them, and how heartbeats
//! treat them.

use std::time::Duration;

use biglock::NodeId;
use biglock::raft::{Body, LongMessages, ProposalRefused, RoleKind, StateVersion};
use biglock_doubles::cluster::{Cluster, command};

const LIMIT: usize = 1 << 20;

/// Three servers whose transport carries 1,000 bytes at once, and commands of this length in
/// fragments.
fn with_limit(max_command: usize) -> Cluster {
    let mut cluster = Cluster::with(3, |settings| settings.max_payload = 1000);
    for id in 1..=3 {
        let limits = LongMessages::new(64 << 10, max_command);
        cluster.with_raft(id, |raft, _| raft.allow_long_messages(limits));
    }
    cluster.elect(1);
    cluster
}

fn cluster() -> Cluster {
    with_limit(LIMIT)
}

/// All members know long messages.
fn upgraded() -> Cluster {
    let mut cluster = cluster();
    for id in 1..=3 {
        let latest = StateVersion::LATEST;
        assert!(!cluster.with_raft(id, |raft, _| raft.applied_version(latest)));
    }
    cluster
}

fn propose(cluster: &mut Cluster, length: usize) -> Result<(), ProposalRefused> {
    let payload = command(&vec![7; length]);
    let proposed = cluster.with_raft(1, |raft, at| raft.propose(at, payload));
    proposed.map(drop)
}

fn is_too_large(cluster: &mut Cluster, length: usize) -> bool {
    matches!(
        propose(cluster, length),
        Err(ProposalRefused::TooLarge { .. })
    )
}

#[test]
fn a_long_command_waits_until_the_members_have_answered() {
    let mut cluster = cluster();
    let old = StateVersion::FIRST;
    assert!(cluster.with_raft(1, |raft, _| raft.applied_version(old)));
    cluster.with_raft(1, |raft, at| raft.raise_state_version(at));
    assert_eq!(propose(&mut cluster, 2000), Err(ProposalRefused::Busy));
    assert!(
        is_too_large(&mut cluster, LIMIT + 1),
        "no member accepts it"
    );
    cluster.heartbeat(1);
    cluster.deliver_all();
    // The entry with the version is in the log, but not applied yet.
    assert_eq!(propose(&mut cluster, 2000), Err(ProposalRefused::Busy));
    let latest = StateVersion::LATEST;
    assert!(!cluster.with_raft(1, |raft, _| raft.applied_version(latest)));
    assert_eq!(propose(&mut cluster, LIMIT), Ok(()));
    assert!(is_too_large(&mut cluster, LIMIT + 1));
    cluster.deliver_all();
    assert_eq!(cluster.commit(1), cluster.end(1));
}

/// Release 0.1.0 answers that it knows no version. A member that is down does not answer.
#[test]
fn a_long_command_is_refused_while_a_member_may_be_unable_to_receive_it() {
    for answers in [true, false] {
        let mut cluster = cluster();
        cluster.with_raft(1, |raft, at| raft.raise_state_version(at));
        let mut heartbeats = 0;
        while !is_too_large(&mut cluster, 2000) {
            assert!(heartbeats < 10);
            heartbeats += 1;
            cluster.heartbeat(1);
            cluster.deliver_without(&[3]);
            if answers {
                let (read, index) = (u64::MAX, None);
                cluster.inject(1, 3, 1, Body::ReadIndexReply { read, index });
            }
        }
        assert_eq!(heartbeats, if answers { 1 } else { 10 });
        assert_eq!(propose(&mut cluster, 900), Ok(()));
    }
}

/// The members answer while the leader hands over to a node that does not take over.
#[test]
fn a_failed_transfer_does_not_prevent_long_commands() {
    let mut cluster = cluster();
    cluster.with_raft(1, |raft, at| {
        raft.raise_state_version(at);
        raft.transfer(at, NodeId(3)).unwrap();
    });
    let before = cluster.end(1);
    let heartbeats = |cluster: &mut Cluster, many| {
        for _ in 0..many {
            cluster.heartbeat(1);
            cluster.lose(|message| message.body == Body::TimeoutNow);
            cluster.deliver_all();
        }
    };
    cluster.lose(|message| message.body == Body::TimeoutNow);
    heartbeats(&mut cluster, 1);
    assert_eq!(cluster.end(1), before, "it accepts no entry now");
    heartbeats(&mut cluster, 20);
    assert_eq!(cluster.end(1), before + 1, "the entry with the version");
    assert_eq!(propose(&mut cluster, 2000), Err(ProposalRefused::Busy));
}

/// A disk that writes 16 MiB in a second is slow, but not stuck.
#[test]
fn a_leader_waits_for_the_write_of_a_long_command() {
    for (length, leads) in [(900, false), (16 << 20, true)] {
        let mut cluster = with_limit(16 << 20);
        cluster.with_raft(1, |raft, _| raft.applied_version(StateVersion::LATEST));
        cluster.stuck = Some(1);
        propose(&mut cluster, length).unwrap();
        let until = cluster.now + Duration::from_millis(1500);
        while cluster.now < until && cluster.role(1) == RoleKind::Leader {
            cluster.heartbeat(1);
            cluster.deliver_all();
        }
        assert_eq!(cluster.role(1) == RoleKind::Leader, leads, "{length} bytes");
    }
}

/// A heartbeat overtakes a long message. It must not report the entries as lost.
#[test]
fn heartbeats_do_not_repeat_a_long_message_that_is_on_its_way() {
    let mut cluster = upgraded();
    cluster.deliver_all();
    propose(&mut cluster, 100_000).unwrap();
    assert_eq!(cluster.between(1, 2).len(), 1);
    cluster.lose(|_| true);
    let repeated = |cluster: &mut Cluster| {
        cluster.heartbeat(1);
        let before = cluster.sent.len();
        cluster.deliver_all();
        let to_two = cluster.sent[before..].iter().filter(|m| m.to.0 == 2);
        let entries = to_two.filter_map(|m| match &m.body {
            Body::AppendEntries { entries, .. } => Some(entries.len()),
            _ => None,
        });
        entries.sum::<usize>()
    };
    for _ in 0..10 {
        assert_eq!(repeated(&mut cluster), 0);
    }
    // Now it is probably lost.
    let sent = (0..3).map(|_| repeated(&mut cluster)).sum::<usize>();
    assert!(sent > 0);
    assert_eq!(cluster.log(2), cluster.log(1));
}

/// A transport may drop a loss check while it has the entries, so the heartbeat is another message.
/// The same holds for a short entry that waits behind the long one.
#[test]
fn a_heartbeat_precedes_each_loss_probe() {
    let mut cluster = upgraded();
    cluster.deliver_all();
    let before = cluster.end(1);
    propose(&mut cluster, 100_000).unwrap();
    propose(&mut cluster, 10).unwrap();
    cluster.deliver(1, 2);
    cluster.lose(|message| message.to.0 == 2);
    cluster.deliver_all();
    for _ in 0..11 {
        cluster.lose(|message| message.to.0 == 2);
        cluster.deliver_all();
        cluster.heartbeat(1);
    }
    let compared = |message: &biglock::Message| match &message.body {
        Body::AppendEntries { prev, .. } => Some(prev.index - before),
        _ => None,
    };
    let compared: Vec<u64> = cluster.between(1, 2).iter().filter_map(compared).collect();
    assert_eq!(compared, [1, 2]);
}

/// Heartbeats do not show for a while that a long message was lost. The next entry does, so it does
/// not wait for the reply.
#[test]
fn an_entry_after_a_heartbeat_shows_that_a_long_message_was_lost() {
    let mut cluster = upgraded();
    cluster.deliver_all();
    cluster.pass(Duration::from_micros(50));
    propose(&mut cluster, 2000).unwrap();
    cluster.wire.clear();
    propose(&mut cluster, 10).unwrap();
    cluster.heartbeat(1);
    cluster.pass(Duration::from_micros(50));
    cluster.deliver_all();
    assert_eq!(cluster.commit(1), cluster.end(1));
}
