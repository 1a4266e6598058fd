//! State machines of a user's own that call `typed::apply`, or wrap a `Typed`.

use biglock::typed::{self, CommandCheck, TypedError};
use biglock::{
    Applied, Bookmark, BoxError, Bytes, DiskStorage, LocalNetwork, MemoryStorage, Node, Outside,
    RestoreError, StartError, StateMachine, Storage,
};
use biglock_doubles::SharedStorage;
use biglock_doubles::wrapper::{Wrapper, wrap};

use super::other_types::write_earlier_directory;
use super::programs::{first, first_and_second, inserted, only};
use crate::database::Database;
use crate::harness::{TIMEOUT, config, tick};

/// An on-disk state machine that records its commands of type `C` as text.
struct OnDisk<C>(Database, std::marker::PhantomData<fn(C)>);

fn on_disk<C>(database: &Database) -> OnDisk<C> {
    OnDisk(database.reopen(), std::marker::PhantomData)
}

impl<C: typed::Command<Reply = ()> + std::fmt::Debug> StateMachine for OnDisk<C> {
    fn command_check(&self) -> Option<CommandCheck> {
        Some(CommandCheck::of::<C>())
    }

    fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
        typed::apply(at, command, |order: C| {
            self.0.apply(at, format!("{order:?}").as_bytes());
        })
    }

    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        self.0.bookmarks()
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        self.0.end_batch(bookmark)
    }

    fn snapshot(&mut self) -> Bytes {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }
}

fn start(
    storage: impl Storage + 'static,
    machine: impl StateMachine + 'static,
) -> Result<Node, StartError> {
    let node = Node::start(
        config(1, 1),
        storage,
        LocalNetwork::new().transport(1),
        machine,
    )?;
    tick(&node, 1000);
    let _ = node.wait_for_leader(TIMEOUT);
    Ok(node)
}

#[test]
fn a_wrapper_without_the_check_is_refused_before_anything_is_written() {
    let mut storage = SharedStorage::default();
    let refused = start(storage.clone(), wrap(only::<first::Journal>(), false));
    assert!(matches!(refused, Err(StartError::UncheckedCommands)));
    let stored = storage.load(&Outside::claim("test")).unwrap();
    assert_eq!(stored, Default::default());

    let node = start(storage, wrap(first_and_second(), true)).unwrap();
    node.propose_typed(&first::Order::Pay(1))
        .unwrap()
        .wait()
        .unwrap();
}

#[test]
fn a_caller_of_apply_without_the_check_is_refused_on_a_directory_of_the_previous_release() {
    let (dir, database) = (tempfile::tempdir().unwrap(), Database::default());
    write_earlier_directory(dir.path());
    let storage = || DiskStorage::open(dir.path(), 1).unwrap();
    let stored = || storage().load(&Outside::claim("test")).unwrap();
    let before = stored();
    let refused = start(storage(), wrap(on_disk::<first::Order>(&database), false));
    assert!(matches!(refused, Err(StartError::UncheckedCommands)));
    assert_eq!(stored(), before);

    let node = start(storage(), on_disk::<first::Order>(&database)).unwrap();
    node.read_barrier().unwrap();
    assert_eq!(database.committed().commands, ["Pay(1)", "Charge(2)"]);
}

#[test]
fn otherwise_it_stops_at_its_first_command() {
    let machine = wrap(on_disk::<first::Order>(&Database::default()), false);
    let node = start(MemoryStorage::new(), machine).unwrap();
    let proposal = node.propose_typed(&first::Order::Pay(1)).unwrap();
    let why = proposal.wait().unwrap_err().to_string();
    assert!(why.contains("must implement `command_check`"), "{why}");
}

#[test]
fn so_does_one_that_decodes_its_commands_itself() {
    struct Decodes;
    impl StateMachine for Decodes {
        fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
            format!("{:?}", typed::decode_command::<first::Order>(command)).into()
        }
        fn snapshot(&mut self) -> Bytes {
            Bytes::new()
        }
        fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
            Ok(())
        }
    }
    let node = start(MemoryStorage::new(), Decodes).unwrap();
    let proposal = node.propose_typed(&first::Order::Pay(1)).unwrap();
    let why = proposal.wait().unwrap_err().to_string();
    assert!(why.contains("must implement `command_check`"), "{why}");
}

#[test]
fn an_on_disk_state_machine_is_protected_like_a_typed_one() {
    let (storage, database) = (SharedStorage::default(), Database::default());
    let node = start(storage.clone(), on_disk::<first::Order>(&database)).unwrap();
    let refused = node.propose_typed(&inserted::Order::Refund(1)).unwrap();
    assert!(matches!(refused.wait(), Err(TypedError::Undecodable)));
    node.propose_typed(&first::Order::Charge(2))
        .unwrap()
        .wait()
        .unwrap();
    drop(node);
    let committed = database.committed();
    assert_eq!(committed.commands, ["Charge(2)"]);
    assert!(committed.bookmarks.iter().all(|bookmark| bookmark[0] == 2));

    let rebuilt = Database::default();
    let node = start(storage, on_disk::<inserted::Order>(&rebuilt)).unwrap();
    assert!(node.read_barrier().is_err());
    assert!(rebuilt.committed().commands.is_empty());
}

#[test]
fn an_on_disk_state_machine_cannot_have_versions() {
    let machine = Wrapper {
        is_on_disk: true,
        ..wrap(first_and_second(), true)
    };
    let refused = start(MemoryStorage::new(), machine);
    assert!(matches!(refused, Err(StartError::VersionsOnDisk)));
}
