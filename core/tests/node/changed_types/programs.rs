//! Versions of a program that counts its commands, and the folder on which they start.

use std::marker::PhantomData;
use std::sync::Arc;

use biglock::disk_parts::Sizes;
use biglock::typed::{self, Command, State, Typed};
use biglock::{
    Applied, Bookmark, BoxError, Bytes, Clock, DiskStorage, LocalNetwork, Node, NodeId,
    RestoreError, StateMachine,
};
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::watchdog::start_node;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::database::Database;
use crate::harness::{config, tick};

pub trait Field: Serialize + DeserializeOwned + 'static {}

impl<T: Serialize + DeserializeOwned + 'static> Field for T {}

/// The command type. A version replaces one parameter.
#[derive(Serialize, Deserialize)]
pub enum Operation<Plain = u64, Nested = Account, Optional = u64, Element = u64, Text = Vec<u8>> {
    Plain(Plain),
    Nested { user: u64, action: Nested },
    Rare(Option<Optional>, Vec<Element>),
    Text(Text),
}

impl<A: Field, B: Field, C: Field, D: Field, E: Field> Command for Operation<A, B, C, D, E> {
    type Reply = ();
}

#[derive(Serialize, Deserialize)]
pub enum Account<Amount = u64> {
    Open,
    Deposit(Amount),
}

/// `Account` before it had its second variant.
#[derive(Serialize, Deserialize)]
pub enum EarlierAccount {
    Open,
}

/// The same, with a variant that stands for all later ones.
#[derive(Serialize, Deserialize)]
pub enum CatchAll {
    Open,
    #[serde(other)]
    Unknown,
}

/// `Operation` before it had its last variant.
#[derive(Serialize, Deserialize)]
pub enum EarlierOperation {
    Plain(u64),
    Nested { user: u64, action: Account },
    Rare(Option<u64>, Vec<u64>),
}

impl Command for EarlierOperation {
    type Reply = ();
}

/// Each rare part of the type comes after a command of the same variant that lacks it.
pub fn workload() -> [Operation; 8] {
    let nested = |action| Operation::Nested { user: 7, action };
    [
        Operation::Plain(u64::MAX),
        nested(Account::Open),
        nested(Account::Deposit(1)),
        Operation::Rare(None, vec![]),
        Operation::Rare(Some(1), vec![]),
        Operation::Rare(None, vec![1]),
        Operation::Text(b"text".into()),
        Operation::Text(vec![0xff]),
    ]
}

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Count<C>(pub usize, pub PhantomData<fn(C)>);

impl<C: Command> State for Count<C>
where
    C::Reply: Default,
{
    type Command = C;

    fn apply(&mut self, _: Applied, _: C) -> C::Reply {
        self.0 += 1;
        C::Reply::default()
    }
}

/// A state on disk that calls `typed::apply`.
struct OnDisk<C>(Database, PhantomData<fn(C)>);

impl<C: Command<Reply = ()>> StateMachine for OnDisk<C> {
    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        typed::apply(at, command, |_: C| drop(self.0.apply(at, b"")))
    }

    fn snapshot(&mut self) -> Bytes {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        self.0.end_batch(bookmark)
    }

    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        self.0.bookmarks()
    }
}

/// What outlives a program: its folder, and its state if that is on disk.
pub struct Data {
    pub disk: FakeDisk,
    pub database: Option<Database>,
    pub snapshot_after_bytes: usize,
}

pub struct Program {
    pub node: Node,
    count: Box<dyn Fn() -> usize>,
}

impl Data {
    pub fn new(state_on_disk: bool) -> Data {
        Data {
            disk: FakeDisk::new(Default::default()),
            database: state_on_disk.then(Database::default),
            snapshot_after_bytes: 1 << 20,
        }
    }

    pub fn storage(&self) -> DiskStorage {
        let (folder, sizes) = (Arc::new(self.disk.clone()), Sizes::default());
        DiskStorage::open_in(folder, NodeId(1), sizes, Clock::monotonic()).unwrap()
    }

    /// The only node of a cluster, after its replay.
    pub fn start_with(&self, machine: impl StateMachine + 'static) -> Node {
        let transport = LocalNetwork::new().transport(1);
        let mut config = config(1, 1);
        config.snapshot_after_bytes = self.snapshot_after_bytes;
        let node = start_node(config, self.storage(), transport, machine).unwrap();
        tick(&node, 1000);
        node
    }

    pub fn start<C: Command<Reply = ()> + 'static>(&self) -> Program {
        if let Some(database) = self.database.as_ref().map(Database::reopen) {
            let node = self.start_with(OnDisk::<C>(database.reopen(), PhantomData));
            let count = Box::new(move || database.committed().commands.len());
            return Program { node, count };
        }
        let state = Typed::new(Count::<C>(0, PhantomData));
        let node = self.start_with(state.clone());
        let count = Box::new(move || state.read(|count| count.0));
        Program { node, count }
    }
}

impl Program {
    pub fn run(&self, command: &Operation) {
        self.node.propose_typed(command).unwrap().wait().unwrap();
    }

    /// Proposes the beginning of a command, which no version decodes.
    pub fn propose_foreign_bytes(&self) {
        self.node.propose(vec![0; 5]).unwrap().wait().unwrap();
    }

    /// The number of commands in the state, by a linearizable read.
    pub fn count(&self) -> Result<usize, String> {
        self.node.read_barrier().map_err(|why| why.to_string())?;
        Ok((self.count)())
    }
}
