//! Several programs of one typed service, and the storages that they pass on to each other.

use biglock::raft::Members;
use biglock::typed::{Command, State, Typed, TypedNode};
use biglock::{
    Applied, Batch, Entry, HardState, LocalNetwork, NodeId, Outside, Payload, Storage, Term, Time,
};
use serde::{Deserialize, Serialize};

use crate::harness::{TIMEOUT, config, tick};

/// Declares a program whose state lists the commands that ran, each with the version that ran it.
macro_rules! program {
    ($name:ident, $version:literal, $($variants:tt)*) => {
        pub mod $name {
            use super::*;

            #[derive(Debug, Serialize, Deserialize)]
            pub enum Order { $($variants)* }

            impl Command for Order {
                type Reply = ();
            }

            #[derive(Default, Serialize, Deserialize)]
            pub struct Journal(pub Vec<String>);

            impl State for Journal {
                const VERSION: u16 = $version;
                type Command = Order;

                fn apply(&mut self, _: Applied, order: Order) {
                    self.0.push(format!("{order:?}@{}", $version));
                }
            }

            impl super::Journal for Journal {
                fn lines(&self) -> &[String] {
                    &self.0
                }
            }
        }
    };
}

program!(first, 1, Pay(u32), Charge(u32));
program!(second, 2, Pay(u32), Charge(u32), Refund(u32));
program!(third, 3, Pay(u32));
// Edits without a new version.
program!(appended, 1, Pay(u32), Charge(u32), Refund(u32));
program!(inserted, 1, Pay(u32), Refund(u32), Charge(u32));
program!(widened, 1, Pay(u64), Charge(u32));

pub trait Journal: State + 'static {
    fn lines(&self) -> &[String];
}

impl From<first::Journal> for second::Journal {
    fn from(first::Journal(lines): first::Journal) -> Self {
        Self([lines, vec!["to 2".into()]].concat())
    }
}

impl From<second::Journal> for third::Journal {
    fn from(second::Journal(lines): second::Journal) -> Self {
        Self([lines, vec!["to 3".into()]].concat())
    }
}

pub fn only<S: Journal + Default>() -> Typed<S> {
    Typed::default()
}

pub fn first_and_second() -> Typed<second::Journal> {
    only::<first::Journal>().followed_by()
}

/// The only node of a cluster, once it has applied its log, or the reason why it has stopped.
pub fn alone<S: State + 'static>(
    storage: impl Storage + 'static,
    state: Typed<S>,
) -> Result<TypedNode<S>, String> {
    let transport = LocalNetwork::new().transport(1);
    let node = TypedNode::start(config(1, 1), storage, transport, state).unwrap();
    tick(node.node(), 1000);
    let leader = node.node().wait_for_leader(TIMEOUT);
    leader.map_err(|why| why.to_string())?;
    node.node().read_barrier().map_err(|why| why.to_string())?;
    Ok(node)
}

#[track_caller]
pub fn assert_stops<S: Journal>(storage: impl Storage + 'static, state: Typed<S>, words: &str) {
    let why = alone(storage, state).expect_err("the node serves");
    assert!(why.contains(words), "{why}");
}

pub fn text<S: Journal>(node: &TypedNode<S>) -> String {
    node.read(|journal| journal.lines().join(", ")).unwrap()
}

/// Fills `storage` as release 0.3.16 would, with a no-op entry and these commands in term 1.
pub fn write_earlier_log(storage: &mut dyn Storage, members: u64, commands: &[Vec<u8>]) {
    let commands = commands
        .iter()
        .map(|it| Payload::Command(it.clone().into()));
    let payloads = [Payload::Noop].into_iter().chain(commands);
    write_log(storage, members, payloads.collect());
}

/// Fills `storage` with these entries of term 1.
pub fn write_log(storage: &mut dyn Storage, members: u64, payloads: Vec<Payload>) {
    let (term, time) = (Term(1), Time::ZERO);
    let entries = payloads.into_iter().map(|payload| Entry {
        term,
        time,
        payload,
    });
    let (outside, voted_for) = (Outside::claim("test"), Some(NodeId(1)));
    let batch = Batch::new(HardState { term, voted_for })
        .with_founders(Members::voting((1..=members).map(NodeId)))
        .with_log(1, entries.collect::<Vec<_>>());
    storage.load(&outside).unwrap();
    storage.write(&outside, batch).unwrap();
}
