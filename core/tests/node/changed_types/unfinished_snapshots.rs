//! A node is killed before its snapshot is durable, so the next version replays the whole log. The
//! test takes the turns of a follower's threads itself.

use std::marker::PhantomData;

use biglock::node::NodeState;
use biglock::raft::{Body, HeartbeatRound};
use biglock::typed::{Command, Typed};
use biglock::{Entry, Message, Node, NodeId, Outside, Payload, Position, Term, Time, codec};
use biglock_doubles::HookedTransport;
use biglock_doubles::disk::FakeDisk;

use super::Wider;
use super::programs::{Count, Data, Operation};
use crate::harness::config;

fn follower<C: Command<Reply = ()> + 'static>(data: &Data) -> Node {
    let mut config = config(1, 3);
    config.snapshot_after_bytes = 10_000;
    let (wire, state) = (
        HookedTransport::unconnected(),
        Typed::new(Count::<C>(0, PhantomData)),
    );
    let storage = biglock_doubles::HookedStorage::new(data.storage()).volatile(true);
    Node::over(Node::assemble(config, storage, wire, state, None).unwrap())
}

fn inspect<T>(node: &Node, at: impl FnOnce(&NodeState) -> T) -> T {
    let monitor = node.internals().monitor();
    monitor.enter(&mut Outside::claim("test"), "inspect", |state| at(state))
}

/// Delivers and applies the first `count` commands. Only the first command has the variant that
/// changes, and foreign bytes separate it from the others.
fn commit(node: &Node, count: u64, writes: bool) {
    let encode = |command: Operation| codec::encode(&command);
    let command = |index| match index {
        1 => encode(Operation::Plain(1)),
        2 => vec![0; 5],
        _ => encode(Operation::Text(vec![0; 500])),
    };
    let (from, to, term) = (NodeId(2), NodeId(1), Term(1));
    let entry = |index| Entry {
        term,
        time: Time::ZERO,
        payload: Payload::Command(command(index).into()),
    };
    let body = Body::AppendEntries {
        prev: Position::default(),
        entries: Vec::from_iter((1..=count).map(entry)).into(),
        commit: count,
        beat: HeartbeatRound::default(),
    };
    let (threads, outside) = (node.internals(), &mut Outside::claim("test"));
    threads.receive(
        outside,
        Message {
            from,
            to,
            term,
            body,
        },
    );
    for _ in 0..10 {
        if writes && inspect(node, NodeState::has_write) {
            threads.disk_turn(outside).unwrap();
        } else if inspect(node, NodeState::has_apply_work) {
            threads.apply_turn(outside).unwrap();
        }
    }
}

/// Lets a snapshot begin, and kills the node after `then`.
fn assert_change_is_noticed(then: fn(&Node)) {
    let mut data = Data::new(false);
    let node = follower::<Operation>(&data);
    commit(&node, 30, true);
    assert!(inspect(&node, |state| state.raft.log().first() > 2));
    assert!(inspect(&node, NodeState::has_frozen));
    then(&node);
    data.disk = FakeDisk::new(data.disk.state());
    drop(node);

    let node = follower::<Operation<Wider>>(&data);
    commit(&node, 30, true);
    let why = node.shutdown().unwrap_err();
    assert!(why.to_string().contains("type has changed"), "{why}");
}

#[test]
fn an_unwritten_snapshot_does_not_hide_a_changed_type() {
    assert_change_is_noticed(|node| commit(node, 31, true));
}

#[test]
fn a_snapshot_that_the_log_has_not_recorded_does_not_hide_a_changed_type() {
    assert_change_is_noticed(|node| {
        node.internals()
            .snapshot_turn(&mut Outside::claim("test"))
            .unwrap();
        commit(node, 60, false);
        assert!(inspect(node, NodeState::has_frozen), "no second snapshot");
        commit(node, 61, false);
    });
}
