//! `(Applied::term, Applied::index)` as a fencing token.

use biglock::typed::{Command, State, Typed, TypedNode};
use biglock::{Applied, LocalNetwork, MemoryStorage, Node, Storage, backup};
use biglock_doubles::SharedStorage;
use biglock_doubles::watchdog::start_node;
use serde::{Deserialize, Serialize};

use crate::harness::{TIMEOUT, config, settle_cluster, tick};

type Token = (u64, u64);

#[derive(Serialize, Deserialize)]
struct Grant;

impl Command for Grant {
    type Reply = Token;
}

/// All tokens that were granted.
#[derive(Default, Serialize, Deserialize)]
struct Tokens(Vec<Token>);

impl State for Tokens {
    type Command = Grant;

    fn apply(&mut self, at: Applied, _: Grant) -> Token {
        self.0.push((at.term.0, at.index));
        (at.term.0, at.index)
    }
}

fn alone(storage: impl Storage + 'static) -> TypedNode<Tokens> {
    let transport = LocalNetwork::new().transport(1);
    let node = TypedNode::start(config(1, 1), storage, transport, Typed::default()).unwrap();
    tick(node.node(), 1000);
    node.node().wait_for_leader(TIMEOUT).unwrap();
    node.node().read_barrier().unwrap();
    node
}

/// Grants a token, which must have the term of the leader.
fn grant(leader: &Node) -> Token {
    let token = leader.propose_typed(&Grant).unwrap().wait().unwrap();
    assert_eq!(token.0, leader.status().term.0);
    token
}

#[test]
fn a_replay_in_a_later_term_gives_the_same_tokens() {
    let storage = SharedStorage::default();
    let granted = [(); 3].map(|()| grant(alone(storage.clone()).node()));
    assert_eq!(granted.map(|(term, _)| term), [1, 2, 3]);
    let replayed = alone(storage).read(|tokens| tokens.0.clone());
    assert_eq!(replayed.unwrap(), granted);
}

#[test]
fn all_replicas_have_the_same_tokens() {
    let network = LocalNetwork::new();
    let states = [(); 3].map(|()| Typed::<Tokens>::default());
    let nodes = Vec::from_iter((1..).zip(&states).map(|(id, state)| {
        let (storage, transport) = (MemoryStorage::new(), network.transport(id));
        start_node(config(id, 3), storage, transport, state.clone()).unwrap()
    }));
    tick(&nodes[0], 300);
    settle_cluster(&nodes);
    // The followers learn only in the next term that this command is committed.
    let first = grant(&nodes[0]);
    settle_cluster(&nodes);
    nodes[0].transfer_leadership(2).unwrap();
    settle_cluster(&nodes);
    let second = grant(&nodes[1]);
    assert!(first.0 < second.0);
    for (node, state) in nodes.iter().zip(&states) {
        node.read_barrier().unwrap();
        assert_eq!(state.read(|tokens| tokens.0.clone()), [first, second]);
    }
}

#[test]
fn tokens_rise_across_a_restore_although_indexes_fall() {
    let old = alone(MemoryStorage::new());
    grant(old.node());
    let mut file = Vec::new();
    std::io::copy(&mut old.node().backup().unwrap(), &mut file).unwrap();
    let highest = (0..20).map(|_| grant(old.node())).max().unwrap();
    drop(old);

    let mut storage = MemoryStorage::new();
    backup::restore(&file[..], &mut storage, 1).unwrap();
    let next = grant(alone(storage).node());
    assert!(
        next > highest && next.1 < highest.1,
        "{next:?} follows {highest:?}"
    );
}
