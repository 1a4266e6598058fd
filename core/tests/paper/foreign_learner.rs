//! Why the promotion of a learner that names another cluster is refused.

use biglock::NodeId;
use biglock::raft::{Body, Change, ChangeRefused, ClusterId, Introduction, StorageId};

use crate::identity::{committed, folder};

/// After a recovery, a correct learner names the former cluster for a while, but it replies.
#[test]
fn only_a_learner_that_refuses_the_leader_is_called_foreign() {
    for (names_other, replies) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut cluster, id, address) = (committed(), NodeId(3), String::new());
        for change in [Change::Remove(id), Change::AddLearner { id, address }] {
            cluster
                .with_raft(1, |raft, at| raft.change_members(at, &change))
                .unwrap();
            cluster.deliver_without(&[3]);
        }
        cluster.restart_with(3, folder(31));
        let other = Introduction {
            cluster: Some(ClusterId(77)),
            folder: Some(StorageId(31)),
            member: false,
            yours: None,
            asks: false,
        };
        let mut refusal = None;
        for _ in 0..40 {
            cluster.heartbeat(1);
            if replies {
                // Only the probe arrives, so the learner stays behind.
                cluster.lose(|message| message.to == id && carries_entries(&message.body));
                cluster
                    .between(1, 3)
                    .into_iter()
                    .for_each(|message| cluster.arrive(message));
                cluster
                    .between(3, 1)
                    .into_iter()
                    .for_each(|message| cluster.arrive(message));
            }
            cluster.deliver_without(&[3]);
            if names_other {
                cluster.inject(1, 3, 0, Body::Introduction(other));
            }
            refusal = cluster
                .with_raft(1, |raft, at| raft.change_members(at, &Change::Promote(id)))
                .err();
        }
        match (refusal, names_other && !replies) {
            (Some(ChangeRefused::Address { why }), true) => assert!(
                why.contains("another cluster") && !why.contains("force"),
                "{why}"
            ),
            (Some(ChangeRefused::CatchingUp { .. }), false) => {}
            wrong => panic!("names another: {names_other}, replies: {replies}: {wrong:?}"),
        }
        // Its process ends. The operator adds the node again, before a correct one has started.
        let address = String::new();
        for change in [Change::Remove(id), Change::AddLearner { id, address }] {
            cluster
                .with_raft(1, |raft, at| raft.change_members(at, &change))
                .unwrap();
            cluster.deliver_without(&[3]);
        }
        for _ in 0..40 {
            cluster.heartbeat(1);
            cluster.deliver_without(&[3]);
            let result =
                cluster.with_raft(1, |raft, at| raft.change_members(at, &Change::Promote(id)));
            assert!(
                matches!(result, Err(ChangeRefused::CatchingUp { .. })),
                "{result:?}"
            );
        }
    }
}

fn carries_entries(body: &Body) -> bool {
    matches!(body.inner(), Body::AppendEntries { entries, .. } if !entries.is_empty())
}
