//! Models of the rules for a node on an old image of its storage: an election in which the marks
//! show a loss, a leader that contradicts a committed entry, a cluster that has a successor, and a
//! copy that lacks what its leader has counted.

use biglock::raft::{
    AppendResult, Body, ClusterId, Conflict, ExpectedIdentity, HeartbeatRound, Identity,
    Introduction, Marks, Registry, RoleKind, StorageId,
};
use biglock::{HardState, Message, NodeId, Outside, Stopped, Stored, Term, Time};

use crate::checker;
use crate::harness::{Model, Topic};
use crate::world::{DEADLINE, NodeSpec, Wire, World, at, finish_election, message, noop};

const OLD_IMAGES: Model = Model::about(Topic::Elections, &["figure-3-completeness"]);

pub const MODELS: &[Model] = &[
    Model {
        name: "image-election",
        property: "a majority elects no leader if its marks show that one of its voters has lost entries",
        threads: 2,
        goals: &["a leader", "no leader"],
        body: election,
        ..OLD_IMAGES
    },
    Model {
        name: "image-contradiction",
        property: "a node keeps the committed entries that its leader lacks, and stops once it has stored that fact",
        threads: 3,
        goals: &["the node stops for good", "it was shut down before"],
        body: contradiction,
        ..OLD_IMAGES
    },
    Model {
        name: "image-successor",
        property: "a node does not lead once a member has answered for the successor of its cluster",
        threads: 3,
        goals: &["it has led", "it never led"],
        body: successor,
        ..OLD_IMAGES
    },
    Model {
        name: "image-copy-catches-up",
        property: "a leader forgets what a follower has acknowledged if that follower now runs on a copy",
        threads: 2,
        goals: &["committed before the copy is known", "not committed"],
        body: copy_catches_up,
        ..OLD_IMAGES
    },
];

const CLUSTER: ClusterId = ClusterId(7);

/// The storage of a registered member, in term 1 and with this many entries.
fn registered(id: u64, entries: usize, marks: Option<Marks>) -> Stored {
    let folders = (1..=3).map(|id| (NodeId(id), Some(StorageId(id))));
    let (cluster, folders) = (CLUSTER, folders.collect());
    let identity = Identity {
        folder: StorageId(id),
        registry: Some((1, Registry { cluster, folders })),
    };
    let (term, voted_for) = (Term(1), None);
    let mut stored = Stored::new(HardState { term, voted_for })
        .with_identity(Some(identity))
        .with_entries(vec![noop(1); entries]);
    stored.set_marks(marks);
    stored
}

fn in_cluster(mut message: Message) -> Message {
    let (cluster, folder) = (Some(CLUSTER), None);
    message.body = Body::Addressed {
        to: ExpectedIdentity { cluster, folder },
        request: Box::new(message.body),
    };
    message
}

/// What shows that entries were lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    Nothing,
    /// This node has heard that entry 3 is committed.
    HeardBy(u64),
    /// The leader has told node 1 that all voters have entry 2.
    CommonIndex,
}

/// Node 1 has two entries and campaigns. Node 2 has one, and node 3 is down.
fn election(world: &World) {
    use Evidence::*;
    let evidence = world.choose([Nothing, HeardBy(1), HeardBy(2), CommonIndex]);
    let nodes = [(1, 2), (2, 1)].map(|(id, entries)| {
        let marks = Marks {
            heard: if evidence == HeardBy(id) { 3 } else { 0 },
            ..Marks::default()
        };
        let spec = NodeSpec::new(id, 3).guarded().pre_vote().instant_disk();
        world.node((spec.disk(registered(id, entries, Some(marks)))).wire(Wire::Direct))
    });
    if evidence == CommonIndex {
        let (read, index) = (u64::MAX - 3, Some(2));
        let notice = message(3, 1, 1, Body::ReadIndexReply { read, index });
        nodes[0].receive(&mut Outside::claim("receiver"), in_cluster(notice));
    }
    world.cut(1, 3);
    world.pass_time_and_stop(&nodes[0], &[DEADLINE]);
    world.campaign(&nodes[0]);
    world.finally_with(move |world| {
        let has_leader = world.leader_of(2).is_some();
        world.reached(if has_leader { "a leader" } else { "no leader" });
        assert!(
            !has_leader || evidence == Nothing,
            "a majority elects a leader although its marks show lost entries"
        );
    });
}

/// Node 1 has restarted, and only its marks show that its two entries are committed. A new leader
/// sends another second entry twice, while the disk thread runs and a caller shuts the node down.
fn contradiction(world: &World) {
    let marks = Marks {
        commit: at(1, 2),
        ..Marks::default()
    };
    let spec = NodeSpec::new(1, 3).guarded();
    let node = world.node(spec.disk(registered(1, 2, Some(marks))));
    world.elected(2, 2, 3);
    let request = in_cluster(world.append((2, 1, 2), at(1, 1), vec![noop(2)], 0));
    world.receive(&node, "receiver", [request.clone(), request]);
    world.node_thread(&node, "disk");
    world.thread_with(&node, "caller", |world, node, outside| {
        if let Some(Stopped::Contradicted { .. }) = node.stop(outside, Stopped::Shutdown) {
            world.reached("the node stops for good");
            let marks = world.disk(1).marks().unwrap_or_default();
            assert!(
                marks.contradicted_by == Some(NodeId(2)),
                "a node stops for good, and its storage would start again"
            );
        } else {
            world.reached("it was shut down before");
        }
    });
    world.finally_with(|world| {
        assert!(
            world.disk(1).log.last() == at(1, 2),
            "a node overwrites an entry that was committed before its restart"
        );
    });
}

/// Node 1 is a candidate. Node 2 grants its vote, while node 3 answers for a recovered cluster.
fn successor(world: &World) {
    let (node, ballot) = world.candidate(NodeSpec::new(1, 3).disk(registered(1, 1, None)));
    let theirs = Introduction {
        cluster: Some(ClusterId::recovered(StorageId(9))),
        folder: Some(StorageId(9)),
        member: false,
        yours: Some(StorageId::REMOVED),
        asks: false,
    };
    world.count_votes(&node, ballot);
    world.receive(&node, "receiver", [in_cluster(world.vote(2, 2, 1))]);
    world.thread_with(&node, "successor", move |world, node, outside| {
        node.receive(outside, message(3, 1, 0, Body::Introduction(theirs)));
        let (role, has_led) = (node.status(outside).role, world.leader_of(2).is_some());
        node.stop(outside, Stopped::Shutdown);
        world.reached(if has_led {
            "it has led"
        } else {
            "it never led"
        });
        assert!(
            role != RoleKind::Leader,
            "a node leads although its cluster has a successor"
        );
    });
}

/// Node 2 has acknowledged the leader's first entry, which the leader's own disk is still writing.
/// Node 2 then rejects that entry as a copy does.
fn copy_catches_up(world: &World) {
    let (node, ballot) = world.candidate(NodeSpec::new(1, 3).disk(registered(1, 1, None)));
    let outside = &mut Outside::claim("election");
    node.receive(outside, in_cluster(world.vote(2, 2, 1)));
    finish_election(&node, outside, ballot);
    node.receive(outside, in_cluster(world.acknowledged(2, 1, 2, 2)));

    let (prev, term, first) = (2, None, 2);
    let answer = AppendResult::Conflict(Conflict { prev, term, first });
    let (round, sent) = (0, Time::from_nanos(1));
    let beat = HeartbeatRound { round, sent };
    let rejection = in_cluster(message(2, 1, 2, Body::AppendReply { beat, answer }));
    world.receive(&node, "receiver", [rejection]);
    world.thread_with(&node, "disk", |_, node, outside| {
        node.disk_iteration(outside).expect("it runs");
    });
    world.finally_with(move |world| {
        checker::stop_exploring();
        let status = node.status(&mut Outside::claim("caller"));
        world.reached(match status.commit_index {
            2 => "committed before the copy is known",
            _ => "not committed",
        });
        assert!(
            status.details.followers[&NodeId(2)].matched == 0,
            "a leader still counts entries that a copy lacks"
        );
    });
}
