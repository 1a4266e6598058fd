//! Two whole nodes of three, each with its timer and its receiver. With the main thread, those are
//! the five threads for which loom has room. So these models do not run if a node has more threads.

use biglock_raft::{Body, NodeId, RoleKind, Term};

use crate::support::{Model, NODE_THREADS};

/// Node 1 times out, and needs the vote of node 2.
pub const ELECTION: Model = Model {
    property: "two nodes elect a leader, and commit its first entry",
    goals: &["node 1 wins"],
    size: 3,
    body: |cluster| {
        if cluster.lacks_threads(2 * NODE_THREADS) {
            return;
        }
        cluster.network().pass_only(|it| it.to != NodeId(3));
        let (one, two) = (cluster.start(1), cluster.start(2));
        cluster.settle();

        one.time_out();
        cluster.search(|| {});

        assert_eq!(two.next_leader(Term(0)), Ok((NodeId(1), Term(1))));
        assert_eq!(one.view().commit, 1);
    },
};

/// The same with a client that stops both nodes. Only `cargo verify --all` runs this one.
pub const ELECTION_AND_STOP: Model = Model {
    property: "two nodes elect a leader, and stop while it commits its first entry",
    body: |cluster| {
        if cluster.lacks_threads(2 * NODE_THREADS) {
            return;
        }
        cluster.network().pass_only(|it| it.to != NodeId(3));
        let (one, two) = (cluster.start(1), cluster.start(2));
        cluster.settle();

        one.time_out();
        cluster.search(|| {
            assert_eq!(two.next_leader(Term(0)), Ok((NodeId(1), Term(1))));
            one.stop();
            two.stop();
        });
    },
    ..ELECTION
};

/// The follower learns of the commit with the next heartbeat.
pub const COMMIT: Model = Model {
    property: "two nodes commit a line, and both return it",
    goals: &["committed", "heartbeats"],
    size: 3,
    body: |cluster| {
        if cluster.lacks_threads(2 * NODE_THREADS) {
            return;
        }
        cluster.network().campaign(1, &[2]);
        cluster.network().pass_only(|it| it.to != NodeId(3));
        let (leader, follower) = (cluster.start(1), cluster.start(2));
        cluster.settle();

        cluster.search(|| {
            assert_eq!(leader.propose("x"), Ok(()));
            leader.time_out();
            assert_eq!(follower.next_line(), Ok("x".into()));
        });

        assert_eq!(leader.next_line(), Ok("x".into()));
    },
};

/// Both time out at once. They reach only node 3, whose vote decides.
pub const RIVALS: Model = Model {
    property: "of two rivals, exactly one wins the term",
    goals: &["node 1 wins", "node 2 wins"],
    size: 3,
    body: |cluster| {
        if cluster.lacks_threads(2 * NODE_THREADS) {
            return;
        }
        cluster
            .network()
            .pass_only(|it| it.to == NodeId(3) && !matches!(it.body, Body::AppendEntries { .. }));
        let rivals = [cluster.start(1), cluster.start(2)];
        cluster.settle();

        rivals.iter().for_each(|rival| rival.time_out());
        cluster.search(|| {});

        let leaders = rivals
            .iter()
            .filter(|it| it.view().role == RoleKind::Leader);
        assert_eq!(leaders.count(), 1, "one rival leads");
    },
};
