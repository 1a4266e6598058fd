//! A restored cluster uses the indexes of the former one again. Not in the paper.

use biglock::NodeId;
use biglock::raft::{
    Body, Chunk, ClusterId, ExpectedIdentity, HeartbeatRound, Introduction, Mismatch, StorageId,
};
use biglock_doubles::cluster::{Cluster, append, heartbeat, last};

/// Server 2 has no identity, and has committed more entries than the backup contains.
#[test]
fn a_former_member_that_is_ahead_refuses_a_restored_cluster() {
    let restored = Some(ClusterId::recovered(StorageId(7)));
    let refuses = |cluster: &mut Cluster, request: &Body| {
        let to = ExpectedIdentity {
            cluster: restored,
            folder: None,
        };
        let request = Box::new(request.clone());
        let replies = cluster.inject(2, 3, 9, Body::Addressed { to, request });
        matches!(replies[0].body, Body::Introduction(_))
    };
    let chunk = Chunk {
        last: last(&[1, 8]),
        head: None,
        offset: 1,
        bytes: "data".into(),
    };
    let beat = HeartbeatRound::default();
    for (request, is_refused) in [
        (append(&[1, 8], &[], 2), true),
        (append(&[1, 1], &[9], 2), true),
        (append(&[1, 1], &[1, 9, 9], 2), true),
        (Body::InstallSnapshot { chunk, beat }, true),
        (append(&[1, 1], &[1, 1, 9], 2), false),
        (append(&[1, 1, 1, 1, 8], &[], 2), false),
    ] {
        for has_snapshot in [false, true] {
            let mut cluster = Cluster::with(3, |settings| settings.keep_entries = 0);
            cluster.inject(2, 1, 1, append(&[], &[1; 4], 4));
            if has_snapshot {
                cluster.snapshot(2, 10);
                cluster.restart(2);
            }
            assert_eq!(refuses(&mut cluster, &request), is_refused, "{request:?}");
            assert_eq!(refuses(&mut cluster, &heartbeat()), is_refused);
            let leader = Introduction {
                cluster: restored,
                folder: None,
                member: true,
                yours: None,
                asks: false,
            };
            cluster.inject(2, 3, 0, Body::Introduction(leader));
            let reported = is_refused.then_some((NodeId(3), Mismatch::OtherCluster));
            let mut mismatches = cluster.raft(2).mismatches(cluster.now);
            assert_eq!(mismatches.pop_first(), reported);
        }
    }
}
